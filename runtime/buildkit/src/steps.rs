//! Steps of a Dockerfile as lines of BuildKit's progress display. Pure: time is an argument.

use crate::display::{Display, of_log, of_vertex, of_warning};
use crate::messages::Timestamp;
use crate::messages::control::{StatusResponse, Vertex, VertexLog};
use std::collections::BTreeMap;
use wsw_api::log::Stream;
use wsw_builder::Progress;

/// Steps that have started and not finished.
pub struct Steps<'a> {
    display: &'a Display,
    /// Line that shows warnings.
    definition: String,
    active: BTreeMap<u32, Vertex>,
}

impl<'a> Steps<'a> {
    /// `definition` is the digest of the line that loaded the Dockerfile.
    pub fn new(display: &'a Display, definition: String) -> Self {
        Self {
            display,
            definition,
            active: BTreeMap::new(),
        }
    }

    /// Converts an event; none if it names a step that does not run.
    pub fn convert(&mut self, event: Progress, now: Timestamp) -> Option<StatusResponse> {
        match event {
            Progress::Started {
                step,
                total,
                stage,
                text,
            } => {
                let vertex = Vertex {
                    digest: self.display.digest(&format!("step {step}")),
                    name: name(step, total, &stage, &text),
                    started: Some(now),
                    ..Vertex::default()
                };
                self.active.insert(step, vertex.clone());
                Some(of_vertex(vertex))
            }
            Progress::Output {
                step,
                stream,
                bytes,
            } => {
                let vertex = self.active.get(&step)?;
                Some(of_log(VertexLog {
                    vertex: vertex.digest.clone(),
                    timestamp: Some(now),
                    stream: match stream {
                        Stream::Stdout => 1,
                        Stream::Stderr => 2,
                    },
                    text: bytes,
                }))
            }
            Progress::Ended { step, cached, .. } => {
                let mut vertex = self.active.remove(&step)?;
                vertex.completed = Some(now);
                vertex.cached = cached;
                Some(of_vertex(vertex))
            }
            Progress::Container { .. } => None,
            Progress::Warning(text) => Some(of_warning(&self.definition, &text)),
        }
    }

    /// Marks the steps that were running when the build failed.
    pub fn fail(self, error: &str, now: Timestamp) -> StatusResponse {
        let failed = self.active.into_values().map(|vertex| Vertex {
            completed: Some(now),
            error: error.to_owned(),
            ..vertex
        });
        StatusResponse {
            vertexes: failed.collect(),
            ..StatusResponse::default()
        }
    }
}

/// Name of a step: `[2/3] RUN make`, in a build with several stages `[base 2/3] RUN make`.
fn name(step: u32, total: u32, stage: &str, text: &str) -> String {
    if stage.is_empty() {
        format!("[{step}/{total}] {text}")
    } else {
        format!("[{stage} {step}/{total}] {text}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn at(seconds: i64) -> Timestamp {
        Timestamp { seconds, nanos: 0 }
    }

    fn started(step: u32, stage: &str) -> Progress {
        Progress::Started {
            step,
            total: 3,
            stage: stage.into(),
            text: "RUN make".into(),
        }
    }

    #[test]
    fn shows_a_step_as_one_line() {
        let display = Display::new("a");
        let mut steps = Steps::new(&display, "sha256:d".into());
        let start = steps.convert(started(2, ""), at(1)).unwrap();
        let vertex = &start.vertexes[0];
        assert_eq!(vertex.name, "[2/3] RUN make");
        let output = Progress::Output {
            step: 2,
            stream: Stream::Stderr,
            bytes: Bytes::from_static(b"half a li"),
        };
        let log = steps.convert(output, at(2)).unwrap().logs.remove(0);
        assert_eq!(
            (&log.vertex, log.stream, &log.text[..]),
            (&vertex.digest, 2, &b"half a li"[..])
        );
        let finished = Progress::Ended {
            step: 2,
            cached: true,
            state: String::new(),
        };
        let end = steps.convert(finished.clone(), at(3)).unwrap();
        let expected = Vertex {
            cached: true,
            completed: Some(at(3)),
            ..vertex.clone()
        };
        assert_eq!(end.vertexes, [expected]);
        assert_eq!(steps.convert(finished, at(4)), None, "it ended already");
    }

    #[test]
    fn marks_running_steps_as_failed() {
        let display = Display::new("a");
        let mut steps = Steps::new(&display, "sha256:d".into());
        steps.convert(started(1, "base"), at(1));
        steps.convert(started(2, "tests"), at(1));
        let finished = Progress::Ended {
            step: 1,
            cached: false,
            state: String::new(),
        };
        steps.convert(finished, at(2));
        let failed = steps.fail("exit code: 1", at(3)).vertexes;
        assert_eq!(failed.len(), 1);
        assert_eq!(failed[0].name, "[tests 2/3] RUN make");
        assert_eq!(failed[0].error, "exit code: 1");
    }

    #[test]
    fn attaches_warnings_to_the_dockerfile() {
        let display = Display::new("a");
        let mut steps = Steps::new(&display, "sha256:d".into());
        let event = steps.convert(Progress::Warning("odd".into()), at(1));
        let warning = event.unwrap().warnings.remove(0);
        assert_eq!(
            (warning.vertex.as_str(), &warning.text[..]),
            ("sha256:d", &b"odd"[..])
        );
    }
}

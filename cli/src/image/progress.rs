//! Prints docker's progress messages: redrawn in place on a terminal, plain lines in a file.
//!
//! The escape sequences are those of docker's `jsonmessage`: each layer has a line that is
//! rewritten.

use std::collections::BTreeMap;

use hyper::body::Incoming;
use wsw_engine_types::image::{Line, LineDetail};

use crate::{errors::Error, format::units, output, platform, stream::Reader};

/// Minimum width of a terminal for progress bars.
const BAR_NEEDS: u16 = 110;
/// Width when the terminal does not report one.
const ASSUMED_WIDTH: u16 = 200;

/// Stream that shows the progress.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Destination {
    Output,
    /// For commands whose output belongs to a container.
    Errors,
}

/// Prints all messages unless `quiet`; an error among them becomes the command's error.
pub async fn show(answer: http::Response<Incoming>, quiet: bool) -> Result<(), Error> {
    show_at(answer, quiet, Destination::Output, |_| {}).await
}

/// Does the same on another stream. `other` gets the messages that are for tools (`aux`), and with
/// `quiet` all others, too.
pub async fn show_at(
    answer: http::Response<Incoming>,
    quiet: bool,
    destination: Destination,
    mut other: impl FnMut(&Line),
) -> Result<(), Error> {
    let width = platform::output_size().map_or(ASSUMED_WIDTH, |size| size.width);
    let terminal = match destination {
        Destination::Output => output::stdout_is_terminal(),
        Destination::Errors => output::stderr_is_terminal(),
    };
    let mut display = Display {
        terminal,
        width,
        lines: BTreeMap::new(),
    };
    let mut reader = Reader::new(answer.into_body());
    while let Some(message) = reader.message::<Line>().await? {
        if let Some(error) = message.failure() {
            return Err(failure(message.error_detail().code(), error));
        }

        match destination {
            _ if quiet || message.aux.is_some() => other(&message),
            Destination::Output => output::print(&display.draw(&message))?,
            Destination::Errors => output::print_error(&display.draw(&message)),
        }
    }
    Ok(())
}

/// Error of the daemon; a failed step of a build has an exit code.
fn failure(code: u8, text: &str) -> Error {
    match code {
        1.. => Error::Status {
            code,
            text: text.to_owned(),
        },
        _ => Error::Plain(text.to_owned()),
    }
}

struct Display {
    terminal: bool,
    width: u16,
    /// Line number of each layer.
    lines: BTreeMap<String, usize>,
}

impl Display {
    fn draw(&mut self, message: &Line) -> String {
        let (id, status, stream) = (message.id(), message.status(), message.stream());
        let detail = message.detail.as_ref();
        let bar = detail.map(|detail| self.bar(detail)).unwrap_or_default();
        let named = if id.is_empty() {
            String::new()
        } else {
            format!("{id}: ")
        };
        if !self.terminal {
            return match (bar.is_empty(), stream) {
                (false, _) => String::new(),
                (true, "") => format!("{named}{status}\n"),
                (true, stream) => format!("{named}{stream}"),
            };
        }
        let mut out = String::new();
        let mut up = 0;
        if !id.is_empty() && detail.is_some() {
            let next = self.lines.len();
            let at = *self.lines.entry(id.to_owned()).or_insert_with(|| {
                out.push('\n');
                next
            });
            up = self.lines.len() - at;
            out += &format!("\x1b[{up}A");
        } else {
            self.lines.clear();
        }
        match (detail, stream) {
            (Some(_), "") => out += &format!("\x1b[2K\r{named}{status} {bar}\r"),
            (_, "") => out += &format!("{named}{status}\n"),
            (_, stream) => out += &format!("{named}{stream}"),
        }
        if up > 0 {
            out += &format!("\x1b[{up}B");
        }
        out
    }

    /// Formats `[=====>   ]  1.2MB/3MB`; empty without a size.
    fn bar(&self, detail: &LineDetail) -> String {
        let (current, total) = (detail.current(), detail.total());
        let size = |bytes: u64| units::human_size(bytes as f64);
        match (current, total) {
            (0, 0) => String::new(),
            (current, 0) => format!("{:>8}", size(current)),
            (current, total) => {
                let filled = usize::try_from(current.saturating_mul(100) / total / 2)
                    .unwrap_or(50)
                    .min(50);
                let bar = if self.width > BAR_NEEDS {
                    format!("[{}>{}] ", "=".repeat(filled), " ".repeat(50 - filled))
                } else {
                    String::new()
                };
                let counts = if current > total {
                    format!("{:>8}", size(current))
                } else {
                    format!("{:>8}/{}", size(current), size(total))
                };
                format!("{bar}{counts}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use wsw_engine_types::Decode;

    fn drawn(terminal: bool, messages: &[Value]) -> String {
        let mut display = Display {
            terminal,
            width: 80,
            lines: BTreeMap::new(),
        };
        messages
            .iter()
            .map(|message| display.draw(&Line::decode(message.clone())))
            .collect()
    }

    #[test]
    fn redraws_lines_on_terminals_only() {
        let messages = [
            json!({"status": "Pulling from app", "id": "v1"}),
            json!({"status": "Pulling fs layer", "progressDetail": {}, "id": "a"}),
            json!({"status": "Pulling fs layer", "progressDetail": {}, "id": "b"}),
            json!({"status": "Downloading", "progressDetail": {"current": 1, "total": 2}, "id": "a"}),
            json!({"status": "Digest: x"}),
        ];
        assert_eq!(
            drawn(false, &messages),
            "v1: Pulling from app\na: Pulling fs layer\nb: Pulling fs layer\nDigest: x\n"
        );
        assert_eq!(
            drawn(true, &messages),
            "v1: Pulling from app\n\n\x1b[1A\x1b[2K\ra: Pulling fs layer \r\x1b[1B\n\x1b[1A\x1b[2K\rb: Pulling fs layer \r\x1b[1B\
             \x1b[2A\x1b[2K\ra: Downloading       1B/2B\r\x1b[2BDigest: x\n"
        );
    }

    #[test]
    fn draws_bars_like_docker() {
        let display = Display {
            terminal: true,
            width: 200,
            lines: BTreeMap::new(),
        };
        let bar = display.bar(&LineDetail::decode(
            json!({"current": 500_000, "total": 1_000_000}),
        ));
        assert_eq!(
            bar,
            format!("[{}>{}]    500kB/1MB", "=".repeat(25), " ".repeat(25))
        );
    }
}

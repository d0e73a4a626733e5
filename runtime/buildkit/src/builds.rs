//! Running builds. One build is several calls: `Control/Solve` lasts as long as the build,
//! `Control/Status` sends its progress, and calls of `LLBBridge` do the work.
//!
//! Owns: the list that joins these calls by the build's id, and its limits.
//! Invariant: the calls may arrive in any order. A build that finished stays in the list for a while,
//! for a client that asks late for its progress.

use crate::display::Display;
use crate::grpc::{Code, Status};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use wsw_builder::BuiltImage;

/// Builds at a time, including those that wait for their client.
pub const MAX_BUILDS: usize = 256;
/// Finished builds in the list. Each has at most the events that nobody read.
const MAX_FINISHED: usize = 64;
/// Time between the first call of a build and `Control/Solve`: the client sends all at once.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Form of a build's result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Output {
    /// Image in the store of this node.
    #[default]
    Image,
    /// Image in an archive of the client. It gets no name on this node.
    ImageArchive,
    /// Files in a directory of the client.
    Directory,
    /// Files in an archive of the client.
    Archive,
}

/// Result that a client wants.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Order {
    /// Names of the image.
    pub names: Vec<String>,
    pub output: Output,
    /// The image goes to the registries in its names.
    pub is_pushed: bool,
    /// Flags that have no effect.
    pub warnings: Vec<String>,
}

/// One build.
pub struct Running {
    pub session: String,
    pub order: Order,
    pub display: Display,
    built: Mutex<Option<BuiltImage>>,
    end: watch::Sender<Option<Result<(), Status>>>,
}

impl Running {
    pub fn new(id: &str, session: String, order: Order) -> Self {
        Self {
            session,
            order,
            display: Display::new(id),
            built: Mutex::new(None),
            end: watch::Sender::new(None),
        }
    }

    /// Keeps the image until the client finishes the build.
    pub fn set_built(&self, built: BuiltImage) {
        *self.built.lock() = Some(built);
    }

    /// Ends the build. Only the first end counts: it has the cause.
    pub fn end(&self, result: Result<(), Status>) {
        self.end.send_if_modified(|end| {
            let is_first = end.is_none();
            if is_first {
                *end = Some(result);
            }
            is_first
        });
    }

    /// Waits for the end, without its image.
    pub async fn finished(&self) -> Result<(), Status> {
        let mut end = self.end.subscribe();
        let result = match end.wait_for(Option::is_some).await {
            Ok(end) => end.clone(),
            // The sender lives as long as this build.
            Err(_) => None,
        };
        result.unwrap_or(Ok(()))
    }

    /// Waits for the end. Returns the image; none if the client only asked for capabilities.
    pub async fn wait(&self) -> Result<Option<BuiltImage>, Status> {
        self.finished().await?;
        Ok(self.built())
    }

    pub fn built(&self) -> Option<BuiltImage> {
        let built = self.built.lock();
        built.clone()
    }
}

#[derive(Default)]
struct BuildList {
    builds: BTreeMap<String, Arc<Running>>,
    /// Ids of finished builds, the oldest first.
    finished: VecDeque<String>,
}

pub struct Builds(watch::Sender<BuildList>);

impl Default for Builds {
    fn default() -> Self {
        Self(watch::Sender::new(BuildList::default()))
    }
}

impl Builds {
    /// Lists a build. It ends when the returned guard is dropped.
    pub fn add(&self, id: &str, build: Running) -> Result<Entry<'_>, Status> {
        let build = Arc::new(build);
        let mut result = Ok(());
        self.0.send_if_modified(|listed| {
            if listed.builds.contains_key(id) {
                let message = format!("build {id} already exists");
                result = Err(Status::new(Code::ALREADY_EXISTS, message));
            } else if listed.builds.len() - listed.finished.len() >= MAX_BUILDS {
                let message =
                    format!("{MAX_BUILDS} builds are running; wait for one to end and try again");
                result = Err(Status::new(Code::UNAVAILABLE, message));
            } else {
                listed.builds.insert(id.to_owned(), build.clone());
            }
            result.is_ok()
        });
        result.map(|()| Entry {
            builds: self,
            id: id.to_owned(),
            build,
        })
    }

    /// Returns a build. Waits for it if its `Control/Solve` has not arrived yet.
    pub async fn find(&self, id: &str) -> Result<Arc<Running>, Status> {
        let mut builds = self.0.subscribe();
        let is_listed = builds.wait_for(|listed| listed.builds.contains_key(id));
        let found = match tokio::time::timeout(START_TIMEOUT, is_listed).await {
            Ok(Ok(listed)) => listed.builds.get(id).cloned(),
            Ok(Err(_)) | Err(_) => None,
        };
        found.ok_or_else(|| Status::new(Code::NOT_FOUND, format!("no such build: {id}")))
    }
}

/// A build in the list, while its `Control/Solve` lasts.
pub struct Entry<'a> {
    builds: &'a Builds,
    id: String,
    pub build: Arc<Running>,
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.build
            .end(Err(Status::new(Code::CANCELLED, "context canceled")));
        self.build.display.close();
        self.builds.0.send_modify(|listed| {
            listed.finished.push_back(std::mem::take(&mut self.id));
            if listed.finished.len() > MAX_FINISHED
                && let Some(oldest) = listed.finished.pop_front()
            {
                listed.builds.remove(&oldest);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build(id: &str) -> Running {
        Running::new(id, "session".into(), Order::default())
    }

    #[tokio::test]
    async fn waits_for_a_build_that_starts_later() {
        let builds = Builds::default();
        let (found, entry) = tokio::join!(builds.find("a"), async { builds.add("a", build("a")) });
        assert!(Arc::ptr_eq(&found.unwrap(), &entry.unwrap().build));
    }

    #[tokio::test]
    async fn reports_the_first_end() {
        let builds = Builds::default();
        let entry = builds.add("a", build("a")).unwrap();
        entry.build.end(Err(Status::failed("cause")));
        entry.build.end(Ok(()));
        assert_eq!(entry.build.wait().await, Err(Status::failed("cause")));
    }

    #[tokio::test]
    async fn remembers_a_limited_number_of_finished_builds() {
        let builds = Builds::default();
        for number in 0..=MAX_FINISHED {
            let id = number.to_string();
            drop(builds.add(&id, build(&id)).unwrap());
        }
        assert!(!builds.0.borrow().builds.contains_key("0"));
        let late = builds.find("1").await.unwrap();
        let end = late.wait().await.unwrap_err();
        assert_eq!(end.code, Code::CANCELLED, "it ended with its call");
    }

    #[test]
    fn refuses_builds_over_the_limit() {
        let builds = Builds::default();
        let add = |number: usize| builds.add(&number.to_string(), build("x"));
        let entries: Vec<_> = (0..MAX_BUILDS).map(|number| add(number).unwrap()).collect();
        assert_eq!(add(0).err().unwrap().code, Code::ALREADY_EXISTS);
        assert_eq!(add(MAX_BUILDS).err().unwrap().code, Code::UNAVAILABLE);
        drop(entries);
        assert!(add(MAX_BUILDS).is_ok());
    }
}

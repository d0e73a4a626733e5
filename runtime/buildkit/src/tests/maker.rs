//! Builder of the tests: records what it gets, and ends as its test wants.

use crate::{Directory, Files, ImageBuilder, Server};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::watch;
use wsw_builder::git::Repository;
use wsw_builder::{Build, BuiltImage, Client, Error, Progress, ProgressSender, Prune, Record};

#[derive(Clone, Copy)]
pub enum Task {
    Succeed,
    Fail,
    /// Runs until it is cancelled.
    Wait,
}

/// Requests that the builder received.
#[derive(Clone, Default)]
pub struct ReceivedRequests {
    pub dockerfile: String,
    /// Paths and contents.
    pub files: Vec<(String, String)>,
    pub secret: Option<String>,
    pub has_credentials: bool,
    /// Answer of the SSH agent.
    pub agent: String,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    New,
    Started,
    Finished,
}

pub struct Maker {
    pub server: Server,
    work: Arc<Work>,
}

struct Work {
    task: Task,
    seen: Mutex<ReceivedRequests>,
    state: watch::Sender<State>,
}

impl Maker {
    pub fn new(task: Task) -> Self {
        let work = Arc::new(Work {
            task,
            seen: Mutex::default(),
            state: watch::Sender::new(State::New),
        });
        let server = Server::new(work.clone());
        Self { server, work }
    }

    pub fn seen(&self) -> ReceivedRequests {
        self.work.seen.lock().clone()
    }

    pub async fn started(&self) {
        self.reach(State::Started).await;
    }

    pub async fn cancelled(&self) {
        self.reach(State::Finished).await;
    }

    async fn reach(&self, wanted: State) {
        let mut state = self.work.state.subscribe();
        state.wait_for(|state| *state == wanted).await.unwrap();
    }
}

/// Reports the end of a build, also of a cancelled one.
struct End<'a>(&'a Work);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.state.send_replace(State::Finished);
    }
}

fn files(directory: &Path, name: &str, found: &mut Vec<(String, String)>) {
    let mut entries: Vec<_> = std::fs::read_dir(directory.join(name))
        .unwrap()
        .map(|entry| entry.unwrap())
        .collect();
    entries.sort_by_key(std::fs::DirEntry::file_name);
    for entry in entries {
        let path = format!("{name}{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() {
            files(directory, &format!("{path}/"), found);
        } else {
            found.push((path, std::fs::read_to_string(entry.path()).unwrap()));
        }
    }
}

/// Opened directory, which is removed afterwards.
struct TemporaryDirectory(std::fs::File, #[allow(dead_code)] tempfile::TempDir);

impl AsFd for TemporaryDirectory {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

#[async_trait]
impl ImageBuilder for Work {
    fn platforms(&self) -> Vec<String> {
        vec!["linux/amd64".into(), "wasi/wasm".into()]
    }

    async fn push(&self, _: &str, _: &dyn Client) -> wsw_api::Result<()> {
        Err(wsw_api::Error::invalid("there is no registry"))
    }

    async fn save(&self, _: &str, _: &[String]) -> wsw_api::Result<crate::ImageArchive> {
        Err(wsw_api::Error::invalid("there is no store"))
    }

    fn host_gateway(&self) -> Option<IpAddr> {
        Some(IpAddr::from([172, 17, 0, 1]))
    }

    fn new_directory(&self) -> Result<Directory, Error> {
        Ok(Arc::new(tempfile::tempdir().unwrap()))
    }

    async fn check_out(
        &self,
        repository: Repository,
        _keeps_git_directory: bool,
        _client: Arc<dyn Client>,
        directory: &Path,
    ) -> Result<PathBuf, Error> {
        std::fs::create_dir(directory).unwrap();
        std::fs::write(directory.join("Dockerfile"), "FROM repository\n").unwrap();
        std::fs::write(directory.join("url"), repository.to_string()).unwrap();
        Ok(directory.to_owned())
    }

    async fn build(
        &self,
        build: Build,
        client: Arc<dyn Client>,
        progress: ProgressSender,
    ) -> Result<BuiltImage, Error> {
        let _end = End(self);
        let mut seen = ReceivedRequests {
            dockerfile: String::from_utf8(build.dockerfile).unwrap(),
            ..ReceivedRequests::default()
        };
        files(&build.context, "", &mut seen.files);
        let secret = client.secret("key").await;
        seen.secret = secret.map(|secret| String::from_utf8(secret.to_vec()).unwrap());
        seen.has_credentials = client.credentials("reg.example").await.is_some();
        assert!(client.has_ssh_agent("default").await);
        let (mut near, far) = UnixStream::pair().unwrap();
        let process = async {
            near.write_all(b"keys?").await.unwrap();
            near.shutdown().await.unwrap();
            near.read_to_string(&mut seen.agent).await.unwrap();
        };
        tokio::join!(client.forward_ssh("default", far), process);
        *self.seen.lock() = seen;
        let started = Progress::Started {
            step: 1,
            total: 1,
            stage: String::new(),
            text: "COPY . /".into(),
        };
        progress.send(started).await.unwrap();
        self.state.send_replace(State::Started);
        match self.task {
            Task::Succeed => {}
            Task::Fail => {
                return Err(Error::Command {
                    command: "/bin/sh -c false".into(),
                    code: 1,
                });
            }
            Task::Wait => std::future::pending().await,
        }
        let finished = Progress::Ended {
            step: 1,
            cached: false,
            state: "sha256:state".into(),
        };
        progress.send(finished).await.unwrap();
        Ok(BuiltImage {
            image: "sha256:image".into(),
            config: "sha256:config".into(),
            names: build.options.names,
        })
    }

    async fn build_files(
        &self,
        build: Build,
        client: Arc<dyn Client>,
        progress: ProgressSender,
    ) -> Result<Files, Error> {
        self.build(build, client, progress).await?;
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("bin")).unwrap();
        std::fs::write(directory.path().join("bin/app"), "code").unwrap();
        std::os::unix::fs::symlink("bin/app", directory.path().join("link")).unwrap();
        let opened = std::fs::File::open(directory.path()).unwrap();
        Ok(Box::new(TemporaryDirectory(opened, directory)))
    }

    async fn records(&self) -> Result<Vec<Record>, Error> {
        Ok(vec![Record {
            bytes: 7,
            ..Record::default()
        }])
    }

    async fn prune(&self, _: Prune) -> Result<Vec<Record>, Error> {
        Ok(Vec::new())
    }
}

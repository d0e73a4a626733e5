//! `RUN --mount=type=ssh`: a socket in the container that leads to the SSH agent of the build's client.
//!
//! Owns: the socket and its connections; both close with [`AgentSocket`].
//! Never: reads what is sent.

use crate::{Client, Error, files};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::UnixListener;
use tokio::task::{AbortHandle, JoinSet};

/// Connections of one step at a time. A program that opens more waits.
const MAX_CONNECTIONS: usize = 64;

/// Owner and mode of the socket.
#[derive(Debug, Clone, Copy)]
pub(super) struct Access {
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
}

/// Socket for the processes of one step.
pub(super) struct AgentSocket {
    pub path: PathBuf,
    serving: AbortHandle,
}

impl Drop for AgentSocket {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

impl AgentSocket {
    /// Opens the socket in a new directory. `id` names the client's agent.
    pub(super) fn open(
        directory: &Path,
        access: Access,
        id: String,
        client: Arc<dyn Client>,
    ) -> Result<Self, Error> {
        let failed = |error| files::at("open", "ssh agent", error);
        std::fs::create_dir(directory).map_err(failed)?;
        let opened = std::fs::File::open(directory).map_err(failed)?;
        // The address of a socket has at most 107 bytes, which the directory's path may exceed.
        let address = format!("/proc/self/fd/{}/agent", opened.as_raw_fd());
        let listener = UnixListener::bind(address).map_err(failed)?;
        let path = directory.join("agent");
        let mode = std::fs::Permissions::from_mode(access.mode);
        std::fs::set_permissions(&path, mode)
            .and_then(|()| chown(&path, Some(access.uid), Some(access.gid)))
            .map_err(failed)?;
        let serving = tokio::spawn(serve(listener, id, client)).abort_handle();
        Ok(Self { path, serving })
    }
}

async fn serve(listener: UnixListener, id: String, client: Arc<dyn Client>) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let Ok((process, _)) = accepted else {
            return;
        };
        let (id, client) = (id.clone(), client.clone());
        connections.spawn(async move { client.forward_ssh(&id, process).await });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use bytes::Bytes;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixStream;
    use wsw_api::registry::RegistryAuth;

    /// Agent that repeats what it gets.
    struct Echo;

    #[async_trait]
    impl Client for Echo {
        async fn secret(&self, _id: &str) -> Option<Bytes> {
            None
        }
        async fn credentials(&self, _registry: &str) -> Option<RegistryAuth> {
            None
        }
        async fn forward_ssh(&self, id: &str, mut process: UnixStream) {
            assert_eq!(id, "default");
            let (mut reading, mut writing) = process.split();
            tokio::io::copy(&mut reading, &mut writing).await.unwrap();
        }
    }

    #[tokio::test]
    async fn connects_processes_until_the_step_ends() {
        let dir = tempfile::tempdir().unwrap();
        let directory = dir.path().join("a".repeat(120));
        let access = Access {
            uid: rustix::process::getuid().as_raw(),
            gid: rustix::process::getgid().as_raw(),
            mode: 0o600,
        };
        let socket =
            AgentSocket::open(&directory, access, "default".into(), Arc::new(Echo)).unwrap();
        let opened = std::fs::File::open(&directory).unwrap();
        let address = format!("/proc/self/fd/{}/agent", opened.as_raw_fd());
        let mut first = UnixStream::connect(&address).await.unwrap();
        let mut second = UnixStream::connect(&address).await.unwrap();
        for process in [&mut second, &mut first] {
            process.write_all(b"keys?").await.unwrap();
            let mut answer = [0; 5];
            process.read_exact(&mut answer).await.unwrap();
            assert_eq!(&answer, b"keys?");
        }
        drop(socket);
        let end = first.read(&mut [0; 1]).await;
        assert!(matches!(end, Ok(0) | Err(_)));
    }
}

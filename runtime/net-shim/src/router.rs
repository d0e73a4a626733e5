//! Sockets in the router namespace.
//!
//! Owns: a thread that lives in the namespace. A socket belongs to the namespace of the thread that
//! creates it, and can be used from any other thread.

use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::mpsc;
use std::thread;

/// Queued jobs; each takes microseconds.
const MAX_JOBS: usize = 64;

type Job = Box<dyn FnOnce() + Send>;

/// Handle of the thread.
#[derive(Debug, Clone)]
pub struct RouterSockets(mpsc::SyncSender<Job>);

impl RouterSockets {
    /// Enters the namespace, which needs the rights of root.
    pub fn enter(namespace: &Path) -> io::Result<Self> {
        let file = File::open(namespace)?;
        let sockets = Self::spawn()?;
        sockets.run(move || {
            let kind = Some(rustix::thread::LinkNameSpaceType::Network);
            Ok(rustix::thread::move_into_link_name_space(
                file.as_fd(),
                kind,
            )?)
        })?;
        Ok(sockets)
    }

    /// Stays in the calling thread's namespace.
    #[cfg(test)]
    pub fn here() -> Self {
        Self::spawn().unwrap()
    }

    fn spawn() -> io::Result<Self> {
        let (jobs, received) = mpsc::sync_channel::<Job>(MAX_JOBS);
        thread::Builder::new()
            .name("router".into())
            .stack_size(128 << 10)
            .spawn(move || received.into_iter().for_each(|job| job()))?;
        Ok(Self(jobs))
    }

    /// Runs a short job on the thread.
    pub fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (answer, result) = mpsc::sync_channel(1);
        let job = move || {
            // The caller may have given up.
            let _ = answer.send(job());
        };
        self.0
            .send(Box::new(job))
            .map_err(|_| io::Error::other("the router's thread has ended"))?;
        result.recv().map_err(io::Error::other)?
    }

    /// Creates a non-blocking TCP socket for the family of this address.
    pub fn tcp(&self, like: IpAddr) -> io::Result<OwnedFd> {
        self.run(move || stream_socket(like))
    }
}

fn stream_socket(like: IpAddr) -> io::Result<OwnedFd> {
    use rustix::net::{AddressFamily, SocketFlags, SocketType};
    let family = if like.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(rustix::net::socket_with(
        family,
        SocketType::STREAM,
        flags,
        None,
    )?)
}

//! Child processes that end with the daemon, even if that is killed.
//!
//! Invariant: one thread starts all of them, and never exits. The kernel sends the signal for a parent's death
//! when the parent's *thread* exits, which any thread of tokio may do.

use rustix::process::{Signal, set_parent_process_death_signal};
use std::io;
use std::sync::mpsc;
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::sync::{OnceCell, oneshot};

type Request = (Command, Handle, oneshot::Sender<io::Result<Child>>);

/// Starts a process that is killed when its handle is dropped, or when this process exits.
#[allow(
    unsafe_code,
    reason = "the standard library has no safe way to this call"
)]
pub(crate) async fn spawn(mut command: Command) -> io::Result<Child> {
    static PARENT: OnceCell<mpsc::Sender<Request>> = OnceCell::const_new();
    let tie = || Ok(set_parent_process_death_signal(Some(Signal::KILL))?);
    // SAFETY: between fork and exec the closure only makes a system call.
    unsafe { command.kill_on_drop(true).pre_exec(tie) };
    let parent = PARENT.get_or_try_init(|| async { start_parent() }).await?;
    let (answer, child) = oneshot::channel();
    // A request that is not sent drops its `answer`.
    let _ = parent.send((command, Handle::current(), answer));
    child.await.map_err(io::Error::other)?
}

fn start_parent() -> io::Result<mpsc::Sender<Request>> {
    let (sender, requests) = mpsc::channel::<Request>();
    std::thread::Builder::new()
        .name("wsw-parent".into())
        .spawn(|| {
            for (mut command, runtime, answer) in requests {
                let _context = runtime.enter();
                let _ = answer.send(command.spawn());
            }
        })?;
    Ok(sender)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Stdio;

    #[tokio::test]
    async fn child_outlives_the_thread_that_asked_for_it() {
        let (mut cat, runtime) = (Command::new("cat"), Handle::current());
        cat.stdin(Stdio::piped());
        let ask = move || {
            (
                runtime.block_on(spawn(cat)),
                std::fs::canonicalize("/proc/thread-self"),
            )
        };
        let (child, thread) = std::thread::spawn(ask).join().unwrap();
        // A thread is joined before the kernel signals its children.
        while thread.as_ref().unwrap().exists() {
            std::thread::yield_now();
        }
        assert!(child.unwrap().wait().await.unwrap().success());
    }
}

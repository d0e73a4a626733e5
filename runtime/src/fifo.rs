//! Writes a client's input to the FIFO of a container or a Wasm task.
//!
//! Owns: the way to open a writing end, and the time for which input waits.
//! Invariant: input that closes with its client is written completely, however late the task reads it.
//! That of other clients is dropped when they have left and the task reads nothing for [`LINGER_TIMEOUT`].

use bytes::Bytes;
use rustix::fs::{CWD, FileType, Mode};
use rustix::io::Errno;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe::{OpenOptions, Sender};
use tokio::sync::mpsc;

/// Queued chunks for a container that reads slowly; then the client waits.
pub(crate) const PIECES: usize = 4;
/// Time that input of a disconnected client waits for the container.
const LINGER_TIMEOUT: Duration = Duration::from_secs(2);

/// First and longest pause between two attempts to open the FIFO. A shim opens its end within a
/// millisecond of the process's start.
const FIRST_BACKOFF: Duration = Duration::from_millis(1);
const MAX_BACKOFF: Duration = Duration::from_millis(8);

/// Opens the writing end as soon as the FIFO has a reader.
///
/// containerd's shims open their reading end in the background, after `Start` has returned. A
/// writer that holds a reading end of its own (`O_RDWR`) may finish before that: when the last
/// holder closes the FIFO the kernel drops the written data, and the shim then blocks in `open` for
/// a writer that never comes, so the process reads neither input nor end of file.
pub(crate) async fn once_read(path: PathBuf) -> io::Result<Sender> {
    let mut pause = FIRST_BACKOFF;
    loop {
        match OpenOptions::new().open_sender(&path) {
            Err(error) if error.raw_os_error() == Some(Errno::NXIO.raw_os_error()) => {}
            opened => return opened,
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(MAX_BACKOFF);
    }
}

/// Creates a FIFO that only its owner can open.
pub(crate) fn make(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::mknodat(
        CWD,
        path,
        FileType::Fifo,
        Mode::RUSR | Mode::WUSR,
        0,
    )?)
}

/// Writes the input of one client. `is_all`: the task's input closes with it.
pub(crate) async fn write(path: PathBuf, mut pieces: mpsc::Receiver<Bytes>, is_all: bool) {
    let Some(Ok(mut pipe)) = unless_left(once_read(path), &pieces).await else {
        return;
    };
    while let Some(piece) = pieces.recv().await {
        // Fails when the shim has closed its end, after the task's exit.
        let writing = pipe.write_all(&piece);
        let written = if is_all {
            Some(writing.await)
        } else {
            unless_left(writing, &pieces).await
        };
        if !matches!(written, Some(Ok(()))) {
            return;
        }
    }
}

/// Waits for `doing` without a limit while the client is connected, then for at most [`LINGER_TIMEOUT`].
async fn unless_left<T>(
    doing: impl Future<Output = T>,
    pieces: &mpsc::Receiver<Bytes>,
) -> Option<T> {
    let mut doing = std::pin::pin!(doing);
    loop {
        tokio::select! {
            done = &mut doing => return Some(done),
            () = tokio::time::sleep(LINGER_TIMEOUT) => if pieces.is_closed() { return None },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "stdin";

    #[tokio::test]
    async fn late_reader_receives_input_and_end() {
        let dir = tempfile::tempdir().unwrap();
        make(&dir.path().join(NAME)).unwrap();
        let (send, pieces) = mpsc::channel(PIECES);
        tokio::spawn(write(dir.path().join(NAME), pieces, false));
        send.send(Bytes::from_static(b"typed")).await.unwrap();
        drop(send);
        // Everything was sent and the client disconnected before the other end is opened.
        tokio::task::yield_now().await;
        let path = dir.path().join(NAME);
        let read = tokio::task::spawn_blocking(move || std::fs::read(path).unwrap());
        assert_eq!(read.await.unwrap(), b"typed");
    }

    #[tokio::test(start_paused = true)]
    async fn writer_ends_after_its_client() {
        let dir = tempfile::tempdir().unwrap();
        make(&dir.path().join(NAME)).unwrap();
        // Without any reader.
        let (send, pieces) = mpsc::channel(PIECES);
        drop(send);
        write(dir.path().join(NAME), pieces, false).await;
        // With more data than the pipe holds and a reader that takes none.
        let _reads = std::fs::OpenOptions::new()
            .read(true)
            .write(true)
            .open(dir.path().join(NAME))
            .unwrap();
        let (send, pieces) = mpsc::channel(PIECES);
        let writer = tokio::spawn(write(dir.path().join(NAME), pieces, false));
        for _ in 0..PIECES {
            send.send(Bytes::from(vec![0; 64 << 10])).await.unwrap();
        }
        drop(send);
        writer.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn the_whole_input_waits_for_a_slow_reader() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(NAME);
        make(&path).unwrap();
        let mut reader = OpenOptions::new().open_receiver(&path).unwrap();
        let (send, pieces) = mpsc::channel(PIECES);
        send.send(Bytes::from(vec![0; 2 << 20])).await.unwrap();
        drop(send);
        tokio::spawn(write(path, pieces, true));
        tokio::time::sleep(LINGER_TIMEOUT * 10).await;
        let read = tokio::io::copy(&mut reader, &mut tokio::io::sink()).await;
        assert_eq!(read.unwrap(), 2 << 20);
    }
}

//! The client's side of imports and exports of volumes, and the replies of the daemon.
//!
//! ```text
//!   import from the client   changes ──>   <── a Reply to each pass
//!   export to the client     <── changes   ──> a Reply to each pass
//!   within the node          <── Progress, Copied   ──> Copied, to go on
//! ```
//! The daemon begins with `Ready` or `Failed`.
//! Invariant: the copy is complete only after `Done`, or after the last pass of an export.

use super::{Sender, portable, read_message, write_message};
use serde::{Deserialize, Serialize};
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Write};
use std::path::Path;
use std::sync::mpsc;

/// Buffer for a stream of changes.
const BUFFER: usize = 256 << 10;

/// Message of an exchange besides the changes.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Ready,
    /// Bytes copied so far.
    Progress(u64),
    /// A pass is complete, and another one follows.
    Copied,
    /// With the name under which the volume's earlier files are set aside, if it had any.
    Done(Option<String>),
    Failed(String),
}

impl Reply {
    pub fn send(&self, output: &mut impl Write) -> io::Result<()> {
        write_message(output, self).and_then(|()| output.flush())
    }

    /// Reads the next one. That of a failure is an error.
    pub fn read(input: &mut impl Read) -> io::Result<Self> {
        match read_message(input).map_err(closed)? {
            Self::Failed(why) => Err(io::Error::other(why)),
            reply => Ok(reply),
        }
    }

    fn done(self) -> io::Result<Option<String>> {
        match self {
            Self::Done(aside) => Ok(aside),
            _ => Err(super::out_of_order()),
        }
    }
}

fn closed(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::UnexpectedEof => io::Error::other("the connection was closed"),
        _ => error,
    }
}

/// The user of an exchange.
pub trait Observer {
    /// Gets the bytes copied so far.
    fn progress(&self, bytes: u64);
    /// Called after each pass but the last. The next one waits for it.
    fn copied(&self) -> io::Result<()>;
}

/// Applies all passes to a directory, and syncs it. Only root on Linux gets the files with their owners.
pub fn receive(
    directory: &Path,
    input: &mut impl Read,
    answer: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if rustix::process::geteuid().is_root() {
        return super::Receiver::new(directory)?.run(input, answer);
    }
    portable::Receiver::new(directory).run(input, answer)?;
    #[cfg(target_os = "linux")]
    rustix::fs::syncfs(std::fs::File::open(directory)?)?;
    Ok(())
}

/// Lets `fill` write to a directory that is new or empty, and leaves it so after an error.
pub fn into_empty<T>(directory: &Path, fill: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let is_new = match std::fs::create_dir(directory) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => false,
        created => created.map(|()| true)?,
    };
    if directory.read_dir()?.next().is_some() {
        return Err(io::Error::other("the directory is not empty"));
    }
    fill().inspect_err(|_| {
        // The first error is the one to report.
        for entry in directory.read_dir().into_iter().flatten().flatten() {
            let _ = portable::remove(&entry.path());
        }
        let _ = is_new.then(|| std::fs::remove_dir(directory));
    })
}

/// Sends a directory or file to the daemon. Dropping `output` has to close that direction.
pub fn upload(
    source: &Path,
    mut input: impl Read + Send,
    output: impl Write,
    observer: &dyn Observer,
) -> io::Result<Option<String>> {
    Reply::read(&mut input)?;
    let (replied, replies) = mpsc::channel();
    std::thread::scope(|scope| {
        // A refusal in the middle of a pass has to be read while the pass is being written.
        scope.spawn(move || {
            loop {
                let reply = Reply::read(&mut input);
                let is_last = !matches!(reply, Ok(Reply::Copied));
                if replied.send(reply).is_err() || is_last {
                    return;
                }
            }
        });
        let next = || replies.recv().map_err(io::Error::other)?;
        let mut output = BufWriter::with_capacity(BUFFER, output);
        let sent = Sender::new(source, &std::env::temp_dir())?.until_unchanged(
            &mut output,
            &mut || next().and_then(|_| observer.copied()),
            &mut |bytes| {
                observer.progress(bytes);
                replies.try_recv().map_or(Ok(()), |reply| reply.map(drop))
            },
        );
        match sent {
            Ok(()) => next()?.done(),
            Err(error) if error.kind() == ErrorKind::BrokenPipe => next().and(Err(error)),
            Err(error) => Err(error),
        }
    })
}

/// Receives the files of a volume into a new or empty directory.
pub fn download(
    directory: &Path,
    mut input: impl Read,
    mut output: impl Write,
    observer: &dyn Observer,
) -> io::Result<()> {
    Reply::read(&mut input)?;
    let mut input = BufReader::with_capacity(BUFFER, Counted(input, 0, observer));
    let mut answer = || {
        observer.copied()?;
        Reply::Copied.send(&mut output)
    };
    into_empty(directory, || receive(directory, &mut input, &mut answer)).map_err(closed)
}

/// Follows a copy that the daemon makes within its node.
pub fn supervise(
    mut input: impl Read,
    mut output: impl Write,
    observer: &dyn Observer,
) -> io::Result<Option<String>> {
    loop {
        match Reply::read(&mut input)? {
            Reply::Ready => {}
            Reply::Progress(bytes) => observer.progress(bytes),
            Reply::Copied => {
                observer.copied()?;
                Reply::Copied.send(&mut output)?;
            }
            last => return last.done(),
        }
    }
}

/// Reports the bytes that are read.
struct Counted<'a, R>(R, u64, &'a dyn Observer);

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.0.read(buffer)?;
        self.1 += length as u64;
        self.2.progress(self.1);
        Ok(length)
    }
}

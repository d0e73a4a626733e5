//! The shadow of a volume: a copy on the same node, for a backup to read while tasks go on writing.
//! Each backup makes a new one, so it takes space only while that backup runs.
//!
//! Owns: a mirror through a pipe, and the thread of its receiver.

use super::Volumes;
use super::disk::{self, Incomplete};
use super::paths::{Opened, SINGLE_FILE};
use std::io::{self, BufReader, BufWriter, PipeWriter};
use std::path::Path;
use std::sync::mpsc;
use std::thread::JoinHandle;
use wsw_archive::mirror::{Pass, Receiver, Sender};

/// See the module's documentation. All calls are blocking.
pub(super) struct Shadow {
    sender: Sender,
    changes: BufWriter<PipeWriter>,
    synced: mpsc::Receiver<()>,
    receiver: Option<JoinHandle<io::Result<Incomplete>>>,
    /// Held for the sender, if the source is a path.
    source: Option<Opened>,
}

impl Shadow {
    /// Begins an empty copy of `data` in the directory of volumes.
    pub(super) fn new(volumes: &Volumes, data: &Path) -> io::Result<Self> {
        let directory = &*volumes.directory;
        let copy = disk::make_incoming(directory)?;
        let receiver = Receiver::new(&copy.path().join(disk::DATA))?;
        let ((input, output), (answer, synced)) = (io::pipe()?, mpsc::channel());
        let mut input = volumes.guarded(BufReader::new(input));
        let receive = move || {
            let mut answer = || answer.send(()).map_err(io::Error::other);
            receiver.run(&mut input, &mut answer).map(|()| copy)
        };
        Ok(Self {
            sender: Sender::new(data, directory)?,
            changes: BufWriter::new(output),
            synced,
            source: None,
            receiver: Some(
                std::thread::Builder::new()
                    .name("wsw-shadow".into())
                    .spawn(receive)?,
            ),
        })
    }

    /// The same for the file or directory that a claim stands for.
    pub(super) fn of_path(volumes: &Volumes, path: &Path) -> io::Result<Self> {
        let source = Opened::new(path, false)?;
        let mut shadow = Self::new(volumes, &source.path())?;
        shadow.sender.name_file(SINGLE_FILE);
        shadow.source.replace(source);
        Ok(shadow)
    }

    /// Copies the changes since the last pass; an error of `check` ends it. The last pass returns as soon
    /// as it has read the source.
    pub(super) fn update(
        &mut self,
        pass: Pass,
        check: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let sent = self.sender.pass(pass, &mut self.changes, &mut |_| check());
        let has_failed = match &sent {
            Ok(()) => pass == Pass::Live && self.synced.recv().is_err(),
            Err(error) => error.kind() == io::ErrorKind::BrokenPipe,
        };
        if has_failed {
            self.finish().map(drop)
        } else {
            sent
        }
    }

    /// Waits for the receiver, and returns the directory that has the copy as `_data`.
    pub(super) fn finish(&mut self) -> io::Result<Incomplete> {
        let joined = self.receiver.take().and_then(|thread| thread.join().ok());
        joined.unwrap_or_else(|| Err(io::Error::other("its thread has ended")))
    }
}

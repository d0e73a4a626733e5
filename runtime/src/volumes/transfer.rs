//! Imports and exports: the daemon's side of [the exchange](wsw_archive::mirror::Reply) with a client.
//!
//! ```text
//!   source ─ mirror ─> .new-… ──verified──> exchanged with <name>/_data ──> .old-…, if that had files
//! ```
//! Invariants: a volume gets all files of an import or none, and only while no container has it mounted.
//! An import that waits for its client holds nothing up.

use super::disk::{self, Incomplete, Meta};
use super::moves::{BUFFER, PROGRESS_INTERVAL, UNMOUNT_TIMEOUT};
use super::{Kind, NewVolume, State, Volumes};
use rustix::fs::FileType;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Instant;
use wsw_api::mount::volume_name;
use wsw_api::standalone::names::container_id;
use wsw_api::volume::transfer::{Direction, PROJECT_PATH, Transfer};
use wsw_archive::Root;
use wsw_archive::mirror::{self, Reply, Sender};

impl Volumes {
    /// Carries out a transfer, and tells the client its outcome. Blocking.
    pub fn transfer(
        &self,
        transfer: &Transfer,
        input: &mut impl Read,
        output: &mut impl Write,
    ) -> io::Result<()> {
        let (name, path) = (&transfer.volume, transfer.path.as_deref());
        if let Err(error) = self.check_transfer(transfer) {
            return Reply::Failed(error.to_string()).send(output);
        }
        Reply::Ready.send(output)?;
        let done = match (&transfer.direction, path) {
            (Direction::Import { replaces, labels }, _) => self
                .receive_import(path, input, output)
                .and_then(|copy| self.put_import(name, &copy, *replaces, labels)),
            (Direction::Export, Some(target)) => {
                let copy = || self.copy(&self.data(name), target, input, output);
                mirror::into_empty(target, copy).map(|()| None)
            }
            (Direction::Export, None) => return self.send_export(name, input, output),
        };
        let reply = done.map_or_else(|error| Reply::Failed(error.to_string()), Reply::Done);
        reply.send(output)
    }

    fn check_transfer(&self, transfer: &Transfer) -> io::Result<()> {
        let name = &transfer.volume;
        volume_name(name).map_err(io::Error::other)?;
        let own = self.directory.canonicalize()?;
        if let Some(path) = &transfer.path {
            // The target of an export may be new.
            let mut existing = path.ancestors().filter_map(|it| it.canonicalize().ok());
            let real = existing.next().unwrap_or_default();
            let is_nested = match transfer.direction {
                Direction::Import { .. } => path.metadata().map(|_| own.starts_with(&real))?,
                Direction::Export => real.starts_with(&own),
            };
            if is_nested {
                let why = format!("it overlaps {}, which has the volumes", own.display());
                return Err(io::Error::other(why));
            }
        }
        let mut state = self.lock();
        if transfer.direction != Direction::Export {
            // A task's exit is reported before its volumes are unmounted, so `service stop` may have returned.
            let is_unmounting = |state: &mut State| state.users.is_unmounting(name);
            (self.signals.changed).wait_while_for(&mut state, is_unmounting, UNMOUNT_TIMEOUT);
        }
        self.check_not_lost(&mut state, name)
            .map_err(io::Error::other)?;
        match (&transfer.direction, state.volumes.get(name)) {
            (_, Some(meta)) if Kind::read(&meta.options) != Ok(Kind::Plain) => {
                Err(io::Error::other(
                    "the volume has a driver or options, so its files are not in the node's data root",
                ))
            }
            (Direction::Import { replaces, .. }, _) => self.check_import(&state, name, *replaces),
            (Direction::Export, None) => Err(io::Error::other("no such volume")),
            (Direction::Export, Some(_)) => self.checked_data(name).map(drop),
        }
    }

    fn check_import(&self, state: &State, name: &str, replaces: bool) -> io::Result<()> {
        state.check_not_fenced(name).map_err(io::Error::other)?;
        let why = match state.users.mounted_by(name).first() {
            Some(task) => format!(
                "the volume is in use by container {:.12}; stop that, or its service with `wsw service stop`",
                container_id(*task)
            ),
            None if state.claims.any(name).is_some_and(|it| it.moving.is_some()) => {
                "the volume is being moved or restored".to_owned()
            }
            None if state.damaged.contains(name) => disk::damage(&self.directory, name).to_string(),
            None if !replaces && disk::has_files(&self.data(name)) => {
                "the volume has files; use --force to replace them".to_owned()
            }
            None => return Ok(()),
        };
        Err(io::Error::other(why))
    }

    /// Makes a copy of a path of this node, or else of the client's files.
    fn receive_import(
        &self,
        path: Option<&Path>,
        input: &mut impl Read,
        output: &mut impl Write,
    ) -> io::Result<Incomplete> {
        let incoming = disk::make_incoming(&self.directory)?;
        let data = incoming.path().join(disk::DATA);
        match path {
            Some(source) => self.copy(source, &data, input, output)?,
            None => {
                let mut input = self.guarded(BufReader::with_capacity(BUFFER, input));
                mirror::receive(&data, &mut input, &mut || Reply::Copied.send(output))?;
            }
        }
        Ok(incoming)
    }

    /// Gives a volume the files of a copy. Returns the name under which its earlier ones are set aside.
    fn put_import(
        &self,
        name: &str,
        copy: &Incomplete,
        replaces: bool,
        labels: &BTreeMap<String, String>,
    ) -> io::Result<Option<String>> {
        let new = NewVolume {
            name: name.to_owned(),
            ..NewVolume::default()
        };
        self.make(new, None).map_err(io::Error::other)?;
        let mut state = self.lock();
        self.check_import(&state, name, replaces)?;
        let plain = |meta: &&mut Meta| Kind::read(&meta.options) == Ok(Kind::Plain);
        let meta = state.volumes.get_mut(name).filter(plain);
        let meta = meta.ok_or_else(|| io::Error::other("the volume was replaced meanwhile"))?;
        let path = meta
            .labels
            .get(PROJECT_PATH)
            .filter(|_| name.ends_with(mirror::ONE_FILE));
        if let Some(file) = path.and_then(|it| it.rsplit('/').next())
            && !(Root::open(&copy.path().join(disk::DATA))?.find(file))
                .is_ok_and(|node| node.kind() == FileType::RegularFile)
        {
            let why = format!("the volume stands for one file, which has to be named {file}");
            return Err(io::Error::other(why));
        }
        let aside = disk::exchange(&self.directory, name, copy, meta)?;
        meta.labels.extend(labels.clone());
        disk::repair(&self.directory, name, meta)?;
        self.signals.survey.notify_one();
        Ok(aside)
    }

    fn send_export(
        &self,
        name: &str,
        input: &mut impl Read,
        output: &mut impl Write,
    ) -> io::Result<()> {
        let mut output = BufWriter::with_capacity(BUFFER, output);
        let sent = Sender::new(&self.data(name), &self.directory).and_then(|mut sender| {
            let mut answered = || Reply::read(input).map(drop);
            sender.until_unchanged(&mut output, &mut answered, &mut |_| Ok(()))
        });
        sent.or_else(|error| mirror::abort(&mut output, &error))
    }

    /// Copies within this node. After each pass it waits for the client.
    fn copy(
        &self,
        source: &Path,
        target: &Path,
        client: &mut impl Read,
        replies: &mut impl Write,
    ) -> io::Result<()> {
        let ((input, output), replies) = (io::pipe()?, RefCell::new(replies));
        let mut input = BufReader::with_capacity(BUFFER, input);
        let shares_disk = target.metadata()?.dev() == self.directory.metadata()?.dev();
        let (answer, synced) = std::sync::mpsc::channel();
        let receive = move || {
            let mut answer = || answer.send(()).map_err(io::Error::other);
            match shares_disk {
                true => mirror::receive(target, &mut self.guarded(input), &mut answer),
                false => mirror::receive(target, &mut input, &mut answer),
            }
        };
        let mut answered = || {
            let has_failed = |_| io::Error::from(io::ErrorKind::BrokenPipe);
            synced.recv().map_err(has_failed)?;
            Reply::Copied.send(&mut *replies.borrow_mut())?;
            Reply::read(client).map(drop)
        };
        let (mut last, mut total) = (Instant::now(), 0);
        let mut progress = |bytes| {
            total = bytes;
            if last.elapsed() < PROGRESS_INTERVAL {
                return Ok(());
            }
            last = Instant::now();
            Reply::Progress(bytes).send(&mut *replies.borrow_mut())
        };
        let mut sender = Sender::new(source, &self.directory)?;
        std::thread::scope(|scope| {
            let receiver = std::thread::Builder::new().spawn_scoped(scope, receive)?;
            let mut output = BufWriter::with_capacity(BUFFER, output);
            let sent = sender.until_unchanged(&mut output, &mut answered, &mut progress);
            drop(output);
            let received =
                (receiver.join()).map_err(|_| io::Error::other("its thread has ended"))?;
            match sent {
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => received.and(Err(error)),
                sent => sent.and(received),
            }
        })?;
        Reply::Progress(total).send(replies.into_inner())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::TaskId;

    #[test]
    fn import_waits_for_the_unmount_of_an_exited_task() {
        let directory = tempfile::tempdir().unwrap();
        let volumes = Volumes::open(directory.path().join("volumes"), 0o711).unwrap();
        let task = TaskId::from_bytes([1; 16]);
        let import = Transfer {
            volume: "data".into(),
            direction: Direction::Import {
                replaces: true,
                labels: BTreeMap::new(),
            },
            path: None,
        };
        // The second round is the restart of a standalone container.
        for _ in 0..2 {
            let new = NewVolume {
                name: "data".into(),
                ..NewVolume::default()
            };
            volumes.take(task, ("/data", false), new).unwrap();
            volumes.begin(task);
            assert!(!volumes.lock().users.is_unmounting("data"));
            let refusal = volumes.check_transfer(&import).unwrap_err();
            assert!(refusal.to_string().contains("is in use"), "{refusal}");

            volumes.end(task);
            std::thread::scope(|scope| {
                let check = scope.spawn(|| volumes.check_transfer(&import));
                // Until the check waits, a notification wakes no thread.
                while !check.is_finished() && volumes.signals.changed.notify_all() == 0 {
                    std::thread::yield_now();
                }
                volumes.release(task).unwrap();
                check.join().unwrap().unwrap();
            });
        }
    }
}

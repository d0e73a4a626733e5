//! The files of some volumes at one moment, as the changes since the last such moment.
//!
//! | file system | in the pause | blocks that are read |
//! |---|---|---|
//! | Btrfs, with the volumes at the top of a subvolume | there is none | those with other extents |
//! | XFS, other Btrfs | changed files are cloned | those with other extents |
//! | any other | the changes are copied to a spool | all of a changed file |
//!
//! Owns: the directory `.sent-<id>`, with the manifests that let the next daemon process continue.
//! Invariant: no pause waits for the network.

use super::super::disk::{self, Incomplete};
use super::super::moves::BUFFER;
use super::super::pause::Pause;
use super::super::{Volumes, Writers};
use super::kernel;
use super::stream::{Framed, Message, Serial};
use crate::clock::boot_id;
use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use wsw_api::id::JobId;
use wsw_api::volume::Standby;
use wsw_api::{Time, labels};
use wsw_archive::mirror::{Pass, Sender, SharedRanges, Snapshot, random, write_message};
use wsw_shim_common::lease;

/// Bytes of a spool between two checks of the disk's space.
const CHECK_BYTES: u64 = 4 << 20;

/// See the module's documentation.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Method {
    Subvolume(PathBuf),
    Clones,
    Spool,
}

/// Directory of a snapshot, until it is dropped.
enum Place {
    Subvolume(PathBuf),
    Scratch(Incomplete),
}

impl Drop for Place {
    fn drop(&mut self) {
        if let Self::Subvolume(path) = self {
            // The next connection tries again.
            let _ = kernel::delete_snapshot(path);
        }
    }
}

/// One moment of all volumes.
pub(super) struct Taken {
    /// By [`lease::now`]. All earlier writes are in it.
    pub at: Time,
    /// Of each volume; none if the place has a spool for each.
    snapshots: Vec<Snapshot>,
    place: Place,
}

/// See the module's documentation. All calls are blocking.
pub(super) struct Snapshots<'a> {
    volumes: &'a Volumes,
    writers: (&'a dyn Writers, &'a Handle),
    names: Vec<String>,
    directory: PathBuf,
    method: Method,
    senders: Vec<Sender>,
    /// That of the senders' last pass.
    earlier: Option<Taken>,
    /// Length of the last pause, also of one that has failed.
    pub paused: Duration,
}

pub(super) fn directory_name(id: JobId) -> String {
    format!("{}{id}", disk::SENT)
}

fn delete_subvolumes(directory: &Path) {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let paths = entries
        .map(|entry| entry.path())
        .filter(|path| kernel::is_subvolume(path));
    paths.for_each(|path| drop(Place::Subvolume(path)));
}

/// Deletes the directory of a standby that has ended.
pub(super) fn discard(volumes: &Path, name: &str) {
    let (volumes, directory) = (volumes.to_owned(), volumes.join(name));
    // The next start tries again.
    let _ = std::thread::Builder::new().spawn(move || {
        delete_subvolumes(&directory);
        let _ = disk::discard(&volumes, &directory).map(|()| disk::sweep(&volumes));
    });
}

impl<'a> Snapshots<'a> {
    pub(super) fn new(
        volumes: &'a Volumes,
        standby: &Standby,
        writers: (&'a dyn Writers, &'a Handle),
    ) -> io::Result<Self> {
        for name in &standby.volumes {
            volumes.checked_data(name)?;
        }
        let directory = volumes.directory.join(directory_name(standby.id));
        fs::DirBuilder::new()
            .mode(0o700)
            .recursive(true)
            .create(&directory)?;
        delete_subvolumes(&directory);
        let device = |path: &Path| path.metadata().map(|status| status.dev()).ok();
        let has_all = |top: &&Path| {
            (standby.volumes.iter()).all(|it| device(&volumes.data(it)) == device(top))
        };
        // A snapshot of anything above the data root would hold on to what is not wsw's.
        let top = (volumes.directory.ancestors().take(2)).find(|top| kernel::is_subvolume(top));
        let method = match top
            .filter(has_all)
            .filter(|_| rustix::process::geteuid().is_root())
        {
            Some(top) => Method::Subvolume(top.to_owned()),
            None if has_all(&directory.as_path())
                && Snapshot::can_clone(disk::make_scratch(&volumes.directory)?.path()) =>
            {
                Method::Clones
            }
            None => Method::Spool,
        };
        Ok(Self {
            volumes,
            writers,
            names: standby.volumes.clone(),
            directory,
            method,
            senders: Vec::new(),
            earlier: None,
            paused: Duration::ZERO,
        })
    }

    pub(super) fn copies_in_pause(&self) -> bool {
        self.method == Method::Spool
    }

    fn manifest(&self, serial: Serial, index: usize) -> PathBuf {
        self.directory.join(format!("{serial}-{index}"))
    }

    /// File with the ID of the boot in which a snapshot was made.
    fn boot_file(&self, serial: Serial) -> PathBuf {
        self.directory.join(format!("{serial}-boot"))
    }

    /// Continues after a snapshot. False if that is unknown, so that everything is sent.
    pub(super) fn resume(&mut self, base: Option<Serial>) -> io::Result<bool> {
        let (sources, scratch) = (
            self.names.iter().map(|it| self.volumes.data(it)),
            &self.volumes.directory,
        );
        let load = |(index, source): (usize, PathBuf)| {
            Sender::load(
                &source,
                scratch,
                File::open(self.manifest(base?, index)).ok()?,
            )
            .ok()
        };
        let loaded: Option<Vec<Sender>> = sources.clone().enumerate().map(load).collect();
        let is_known = loaded.is_some();
        let new = || {
            sources
                .map(|source| Sender::new(&source, scratch))
                .collect()
        };
        (self.senders, self.earlier) = (loaded.map_or_else(new, Ok)?, None);

        let boot = base.and_then(|it| fs::read_to_string(self.boot_file(it)).ok());
        if boot != Some(boot_id()) {
            self.senders.iter_mut().for_each(Sender::distrust_times);
        }
        Ok(is_known)
    }

    /// Syncs what the senders know, under a new number.
    pub(super) fn save(&mut self) -> io::Result<Serial> {
        let serial = Serial::from_le_bytes(random()?);
        for index in 0..self.senders.len() {
            let mut file = File::create_new(self.manifest(serial, index))?;
            self.senders[index].save(&mut file)?;
            file.sync_data()?;
        }
        // It matters only within this boot, so it needs no sync.
        fs::write(self.boot_file(serial), boot_id())?;
        wsw_archive::files::sync_directory(&self.directory).map(|()| serial)
    }

    /// Deletes the manifests of all other snapshots.
    pub(super) fn keep_only(&self, serial: Serial) {
        let entries = fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten();
        for entry in entries.filter(|it| {
            !it.file_name()
                .to_string_lossy()
                .starts_with(&format!("{serial}-"))
        }) {
            // Fails for the snapshots of Btrfs.
            let _ = fs::remove_file(entry.path());
        }
    }

    /// Does what shortens the pause: syncs the files, and sends those that would be copied in it.
    pub(super) fn prepare(
        &mut self,
        output: &mut impl Write,
        check: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        if self.earlier.is_some() || matches!(self.method, Method::Subvolume(_)) {
            return self.senders.iter_mut().try_for_each(Sender::clean);
        }
        for (index, sender) in (0..).zip(&mut self.senders) {
            send_pass(output, index, |out| {
                sender.pass(Pass::Live, out, &mut |_| check())
            })?;
        }
        Ok(())
    }

    /// Takes a snapshot. A pause that would exceed its limit is [`ErrorKind::TimedOut`].
    pub(super) fn take(&mut self, limit: Duration) -> io::Result<Taken> {
        self.paused = Duration::ZERO;
        if let Method::Subvolume(top) = &self.method {
            let path = self
                .directory
                .join(Serial::from_le_bytes(random()?).to_string());
            let at = lease::now();
            kernel::create_snapshot(top, &path)?;
            let within = |name: &String| {
                let data = self.volumes.data(name);
                Snapshot::of_tree(path.join(data.strip_prefix(top).unwrap_or(&data)))
            };
            let snapshots = self.names.iter().map(within).collect();
            let place = Place::Subvolume(path);
            return Ok(Taken {
                at,
                snapshots,
                place,
            });
        }
        let (volumes, names, (writers, runtime)) = (self.volumes, self.names.clone(), self.writers);
        let scratch = disk::make_scratch(&volumes.directory)?;
        let path = scratch.path();
        let copy = move |freezers: Vec<_>| async move {
            let (at, limit) = (lease::now(), (limit, labels::STANDBY_PAUSE));
            let pause =
                (!freezers.is_empty()).then(|| Pause::begin(&volumes.directory, freezers, limit));
            let (pause, begun) = (pause.transpose()?, Instant::now());
            let copied = self.copy(path, &|| pause.as_ref().map_or(Ok(()), Pause::check));
            self.paused = pause.as_ref().map_or(Duration::ZERO, |_| begun.elapsed());
            let snapshots = copied?;
            pause.map_or(Ok(()), Pause::end).map(|()| (at, snapshots))
        };
        let copied = runtime.block_on(volumes.with_freezers(&names, writers, copy));
        let (at, snapshots) = copied.map_err(io::Error::other)??;
        let place = Place::Scratch(scratch);
        Ok(Taken {
            at,
            snapshots,
            place,
        })
    }

    /// The work of a pause.
    fn copy(
        &mut self,
        scratch: &Path,
        check: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<Vec<Snapshot>> {
        let mut snapshots = Vec::new();
        for (index, sender) in self.senders.iter_mut().enumerate() {
            let path = scratch.join(index.to_string());
            if self.method == Method::Clones {
                fs::create_dir(&path)?;
                let earlier = self.earlier.as_ref().and_then(|it| it.snapshots.get(index));
                snapshots.push(Snapshot::of_clones((sender, earlier), path, check)?);
                continue;
            }
            let (mut spool, mut checked) =
                (BufWriter::with_capacity(BUFFER, File::create_new(path)?), 0);
            sender.pass(Pass::Last, &mut spool, &mut |sent| {
                if sent - checked >= CHECK_BYTES {
                    checked = sent;
                    self.volumes.make_room(0)?;
                }
                check()
            })?;
        }
        Ok(snapshots)
    }

    /// Sends the changes up to a snapshot.
    pub(super) fn send(
        &mut self,
        taken: Taken,
        output: &mut impl Write,
        check: &dyn Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let earlier = self.earlier.take();
        for (index, sender) in self.senders.iter_mut().enumerate() {
            let before = earlier.as_ref().and_then(|it| it.snapshots.get(index));
            let before = before.map(|it| (it, kernel::shared_ranges as SharedRanges));
            send_pass(output, index as u32, |out| {
                match (taken.snapshots.get(index), &taken.place) {
                    (Some(own), _) => sender.pass_over_snapshot(own, before, out, &mut |_| check()),
                    (None, Place::Scratch(scratch)) => io::copy(
                        &mut File::open(scratch.path().join(index.to_string()))?,
                        out,
                    )
                    .map(drop),
                    (None, Place::Subvolume(_)) => Err(ErrorKind::NotFound.into()),
                }
            })?;
        }
        self.earlier = Some(taken).filter(|it| !it.snapshots.is_empty());
        Ok(())
    }

    /// Leaves out the methods before this one, which have turned out not to suit the files.
    pub(super) fn skip_methods(&mut self, count: u8) {
        for _ in 0..count {
            self.method = match self.method {
                Method::Subvolume(_) => Method::Clones,
                Method::Clones | Method::Spool => Method::Spool,
            };
        }
    }
}

fn send_pass<W: Write>(
    output: &mut W,
    index: u32,
    pass: impl FnOnce(&mut BufWriter<Framed<&mut W>>) -> io::Result<()>,
) -> io::Result<()> {
    write_message(output, &Message::Pass(index))?;
    let mut framed = BufWriter::with_capacity(BUFFER, Framed::new(output));
    pass(&mut framed)?;
    framed
        .into_inner()
        .map_err(io::IntoInnerError::into_error)?
        .finish()
}

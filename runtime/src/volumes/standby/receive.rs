//! The standby's end of the stream.
//!
//! Invariant: nothing that it receives touches the copies before its snapshot is complete. Only commits of
//! SQLite go there at once: the checksums of a write-ahead log make each of them atomic.

use super::super::Volumes;
use super::super::disk::{self, Incomplete, Meta};
use super::super::moves::BUFFER;
use super::replica::{Record, Replica};
use super::stream::{Confirmed, Framed, Message, Offered, Position, Serial, send};
use super::wal;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::DirBuilderExt;
use std::sync::Arc;
use wsw_api::id::JobId;
use wsw_api::mount::volume_name;
use wsw_api::{NodeId, Time};
use wsw_archive::mirror::{Receiver, read_message};

/// Passes of one snapshot: two for each volume, and those of a first copy whose pauses were too long.
const MAX_PASSES: usize = 100_000;

/// A snapshot that is being received.
struct Draft {
    directory: Incomplete,
    volumes: Vec<String>,
    /// A whole copy goes to new directories instead of the journal.
    is_whole: bool,
    passes: Vec<(u32, u32)>,
    begun: Time,
}

fn out_of_order() -> io::Error {
    io::Error::other("the home's messages are out of order")
}

impl Volumes {
    fn replica(&self, id: JobId) -> io::Result<Arc<Replica>> {
        let replica = self.lock().standbys.replicas.get(&id).cloned();
        replica.ok_or_else(|| io::Error::other("this node is not the standby"))
    }

    /// Applies the rest of a snapshot that was interrupted. Blocking.
    pub fn recover_standby(&self, id: JobId) -> io::Result<()> {
        self.replica(id)?.files().apply()
    }

    /// Receives snapshots from [`Self::ship`] of the home until an error. Blocking.
    pub fn follow(
        &self,
        id: JobId,
        home: NodeId,
        input: impl Read,
        mut output: impl Write,
    ) -> io::Result<()> {
        let mut input = self.guarded(BufReader::with_capacity(BUFFER, input));
        let (replica, mut draft) = (self.replica(id)?, None);
        // A copy to which its journal cannot be applied is replaced.
        let mut base = replica.files().serial();
        send(&mut output, &Position(base))?;
        loop {
            match (read_message(&mut input)?, &mut draft) {
                (Message::Begin { volumes, whole }, None) => {
                    draft = Some(self.begin_draft(id, volumes, whole)?)
                }
                (Message::Pass(index), Some(draft)) => {
                    draft.pass(index, Framed::new(&mut input))?
                }
                (Message::Commit { serial, delay }, Some(own)) => {
                    own.begun = own.begun.after(delay);
                    self.commit(&replica, own, home, (base, serial))?;
                    (base, draft) = (Some(serial), None);
                    self.signals.survey.notify_one();
                    send(&mut output, &Confirmed)?;
                }
                (
                    Message::Append {
                        file,
                        offset,
                        length,
                    },
                    None,
                ) => {
                    let bytes = wal::receive(&mut input, length)?;
                    let files = replica.files();
                    let record = files.record.as_ref().filter(|it| Some(it.serial) == base);
                    let copy = record.and_then(|it| files.copy(it.volumes.first()?));
                    let data = copy.ok_or_else(out_of_order)?.join(disk::DATA);
                    wal::append(&data, &file, offset, &bytes)?;
                    replica.status.lock().taken = Some(crate::clock::now());
                    send(&mut output, &Confirmed)?;
                }
                _ => return Err(out_of_order()),
            }
        }
    }

    /// Checks the home's volumes against the claims and the disk.
    fn begin_draft(
        &self,
        id: JobId,
        volumes: Vec<Offered>,
        whole: Option<u64>,
    ) -> io::Result<Draft> {
        let begun = crate::clock::now();
        for Offered { name, copy, .. } in &volumes {
            volume_name(name).map_err(io::Error::other)?;
            let state = self.lock();
            let claim = state.claims.any(name);
            // Without a leader it goes on with what it has.
            let is_expected = match claim {
                Some(claim) => (claim.replication.id(), claim.copy) == (Some(id), *copy),
                None => !state.claims.is_known(),
            };
            if !is_expected {
                return Err(io::Error::other(format!(
                    "this node is not the standby of {name}"
                )));
            }
            claim.map_or(Ok(()), |claim| state.check_replaceable(claim))?;
        }
        self.make_room(whole.unwrap_or(0))?;
        let directory = disk::make_scratch(&self.directory)?;
        let names = volumes.iter().map(|it| it.name.clone()).collect();
        for offered in volumes.into_iter().filter(|_| whole.is_some()) {
            let copy = directory.path().join(&offered.name);
            fs::DirBuilder::new().mode(0o711).create(&copy)?;
            fs::create_dir(copy.join(disk::DATA))?;
            let meta = Meta {
                created: offered.created,
                labels: offered.labels,
                options: BTreeMap::new(),
                copy: Some(offered.copy.next()),
                armed: None,
            };
            disk::write(directory.path(), &offered.name, &meta)?;
        }
        Ok(Draft {
            directory,
            volumes: names,
            is_whole: whole.is_some(),
            passes: Vec::new(),
            begun,
        })
    }

    fn commit(
        &self,
        replica: &Replica,
        draft: &Draft,
        home: NodeId,
        (base, serial): (Option<Serial>, Serial),
    ) -> io::Result<()> {
        wsw_archive::files::sync_directory(draft.directory.path())?;
        if !draft.is_whole {
            // The copies grow by no more than the journal has.
            self.make_room(disk::size(draft.directory.path()))?;
        }
        let mut files = replica.files();
        let earlier = files
            .record
            .as_ref()
            .filter(|it| it.volumes == draft.volumes);
        let (copies, pending) = match earlier.filter(|_| base.is_some() && files.serial() == base) {
            _ if draft.is_whole => (serial, Vec::new()),
            Some(earlier) => (earlier.copies, draft.passes.clone()),
            None => return Err(io::Error::other("its copy has changed meanwhile")),
        };
        let record = Record {
            home,
            volumes: draft.volumes.clone(),
            copies,
            serial,
            taken: draft.begun,
            pending,
        };
        files.commit(&draft.directory, record)
    }
}

impl Draft {
    fn pass(&mut self, index: u32, mut changes: impl Read) -> io::Result<()> {
        let name = self
            .volumes
            .get(index as usize)
            .filter(|_| self.passes.len() < MAX_PASSES);
        let (name, number) = (name.ok_or_else(out_of_order)?, self.passes.len() as u32);
        self.passes.push((number, index));
        if self.is_whole {
            let data = self.directory.path().join(name).join(disk::DATA);
            Receiver::new(&data)?.pass(&mut changes)?;
            return io::copy(&mut changes, &mut io::sink()).map(drop);
        }
        let journal = File::create_new(self.directory.path().join(number.to_string()))?;
        let mut journal = BufWriter::with_capacity(BUFFER, journal);
        io::copy(&mut changes, &mut journal)?;
        journal.into_inner()?.sync_data()
    }
}

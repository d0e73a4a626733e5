//! Lets the files of a volume follow the project whose path it stands for. All calls block.
//!
//! Invariants: a file that a task has changed is never written or removed. Files are written in place, as an editor
//! does under Compose, because a task may have mounted one by itself. An interrupted change is completed by the next.

use super::{Volumes, disk};
use rustix::fs::{AtFlags, FileType, Gid, Uid, XattrFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use wsw_api::ServiceId;
use wsw_api::reference::is_digest;
use wsw_api::volume::project::{IN_IMAGE, MAX_FOLLOWED_BYTES, MAX_FOLLOWED_FILES, Merge, Version};
use wsw_archive::listed::{self, Listed};
use wsw_archive::{Root, files, untrusted};

/// In the volume's directory. A moved or restored copy begins without it.
const RECORD: &str = "project.json";
/// Attribute of the volume's files, which every copy has too: the digests of [`Record::earlier`].
const IMAGES: &str = "user.wsw.project";
const MAX_RECORD_BYTES: u64 = 128 << 20;
/// Images to which a volume can go back: more than a stack has releases.
const MAX_EARLIER: usize = 32;
/// Stands for a directory, a device, or whatever lies behind a link.
const SOMETHING_ELSE: &str = "other";
const EXECUTE: u32 = 0o111;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    base: Option<Version>,
    /// Files of a change that has not ended.
    unfinished: BTreeSet<String>,
    /// For each name of a service: its ID, the image that it has last started with, and its count of forced restarts.
    /// Other restarts take no files back.
    applied: BTreeMap<String, (ServiceId, String, u64)>,
    /// The files that the last image could execute. Modes are no part of a digest, since many tasks change them.
    programs: Option<BTreeSet<String>>,
    /// The last one is that of the base.
    earlier: Vec<String>,
    waiver: Waiver,
    left: Vec<String>,
}

/// Changes of the base that the volume has not got, because some of them were conflicts. It ends when these are gone,
/// or the project changes one of the files again.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Waiver {
    conflicts: BTreeSet<String>,
    /// What the project had given to each file before.
    earlier: BTreeMap<String, Option<String>>,
}

/// The project's files for one volume of a task.
#[derive(Debug)]
pub(crate) struct ProjectFiles {
    pub volume: String,
    pub service: String,
    pub service_id: ServiceId,
    pub restarts: u64,
    pub image: String,
    /// The image's only layer, unpacked.
    pub layer: PathBuf,
    pub is_tracked: bool,
    /// The layer of the [image](Volumes::image_of_copy) whose files a moved or restored copy has, if that is another.
    pub layer_of_copy: Option<PathBuf>,
}

/// An open volume.
struct Follower {
    data: PathBuf,
    root: Root,
    file: PathBuf,
    record: Record,
    _lock: File,
}

impl Follower {
    fn open(volumes: &Volumes, name: &str) -> io::Result<Self> {
        if volumes.get(name).is_none_or(|it| !it.options.is_empty()) {
            return Err(io::Error::other("it is no plain volume of this node"));
        }
        let (data, file) = (
            volumes.checked_data(name)?,
            volumes.directory.join(name).join(RECORD),
        );
        let lock = File::open(volumes.directory.join(name))?;
        lock.lock()?;
        let mut record: Record = match files::read_bounded(&file, MAX_RECORD_BYTES) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Record::default(),
            text => serde_json::from_slice(&text?)?,
        };
        if record.base.is_none() && !disk::has_files(&data) {
            record.base = Some(Version::default());
        }
        if record.earlier.is_empty() {
            record.earlier = images_of(&data);
        }
        let root = Root::open(&data)?.without_symlinks().without_mounts();
        Ok(Self {
            data,
            root,
            file,
            record,
            _lock: lock,
        })
    }

    fn save(&self) -> io::Result<()> {
        files::write_synced(&self.file, &serde_json::to_vec(&self.record)?, 0o600)
    }

    fn digest(&self, name: &str) -> io::Result<Option<String>> {
        let node = match self.root.find_link(name) {
            Err(Errno::NOENT) => return Ok(None),
            Err(Errno::NOTDIR | Errno::LOOP | Errno::XDEV) => {
                return Ok(Some(SOMETHING_ELSE.into()));
            }
            node => node?,
        };
        Ok(Some(match node.kind() {
            FileType::RegularFile => {
                listed::digest_of_file(io::Read::take(node.read()?, MAX_FOLLOWED_BYTES + 1))?
            }
            FileType::Symlink => listed::digest_of_link(node.link_target()?.as_bytes()),
            _ => SOMETHING_ELSE.into(),
        }))
    }

    fn is_waived(&self, new: &Version) -> io::Result<bool> {
        let (Waiver { conflicts, earlier }, base) = (&self.record.waiver, &self.record.base);
        let stays = |name| base.as_ref().and_then(|it| it.files.get(name)) == new.files.get(name);
        if earlier.keys().all(stays) {
            for name in conflicts {
                if self.digest(name)?.as_ref() != new.files.get(name) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Skips all changes of a merge.
    fn waive(&mut self, merge: &Merge, new: &Version) -> io::Result<()> {
        let base = self.base_for(new)?.unwrap_or_default();
        if !self.is_waived(new)? {
            self.record.waiver = Waiver::default();
        }
        // Files that were not in Git stay as data.
        let removed = (merge.removed.iter()).filter(|_| base.is_tracked && new.is_tracked);
        let all = merge.conflicts.iter().chain(&merge.written).chain(removed);
        let Waiver { conflicts, earlier } = &mut self.record.waiver;
        earlier.extend(all.map(|it| (it.clone(), base.files.get(it).cloned())));
        conflicts.extend(merge.conflicts.iter().cloned());
        Ok(())
    }

    /// Returns what the files had when the project last gave them to the volume.
    fn base_for(&self, new: &Version) -> io::Result<Option<Version>> {
        let Some(mut base) = self.record.base.clone() else {
            return Ok(None);
        };
        if !self.is_waived(new)? {
            for (name, digest) in &self.record.waiver.earlier {
                set(&mut base, name, digest.clone());
            }
        }
        // Whatever an unfinished file has is the base, since no task has written it.
        for name in &self.record.unfinished {
            set(&mut base, name, self.digest(name)?);
        }
        Ok(Some(base))
    }

    fn merge(&self, new: &Version) -> io::Result<Merge> {
        let base = self.base_for(new)?;
        let mut merge = Merge::of(base.as_ref(), new, |name| self.digest(name))?;
        if self.is_waived(new)? {
            let Waiver { conflicts, earlier } = &self.record.waiver;
            let skipped = earlier.keys().filter(|it| !conflicts.contains(*it));
            merge.skipped = skipped.cloned().collect();
        }
        merge.left.clone_from(&self.record.left);

        let Merge {
            written,
            removed,
            conflicts,
            ..
        } = &mut merge;
        let is_free =
            |name: &mut String| new.files.contains_key(name) && self.is_freed(name, removed);
        written.extend(conflicts.extract_if(.., is_free));
        written.sort();
        Ok(merge)
    }

    /// True if only removed files are in the way of a name: a file becomes a directory, or the reverse.
    fn is_freed(&self, name: &str, removed: &[String]) -> bool {
        let goes = |name: &str| removed.binary_search_by(|it| it.as_str().cmp(name)).is_ok();
        let names = self.root.find_link(name).and_then(|it| it.names());
        let is_emptied = names.is_ok_and(|all| {
            !all.is_empty()
                && (all.iter()).all(|it| goes(&format!("{name}/{}", it.to_string_lossy())))
        });
        is_emptied || directories_of(name).any(goes)
    }

    /// Passes on that the project has made a file executable, or the reverse.
    fn follow_modes(&mut self, sources: &[Listed]) -> io::Result<()> {
        let mut programs = BTreeSet::new();
        for source in sources.iter().filter(|it| !it.is_link) {
            let bits = source.path.metadata()?.mode() & EXECUTE;
            programs.extend((bits != 0).then(|| source.name.clone()));
            let was_program = (self.record.programs.as_ref()).map(|it| it.contains(&source.name));
            if was_program == Some(bits == 0)
                && let Ok(node) = self.root.find_link(&source.name)
                && node.kind() == FileType::RegularFile
            {
                let file = node.read()?;
                let mode = file.metadata()?.mode() & !EXECUTE | bits;
                file.set_permissions(fs::Permissions::from_mode(mode))?;
            }
        }
        self.record.programs = Some(programs);
        Ok(())
    }

    /// Records that the volume has got a version, except for the conflicts, which the next release meets again.
    fn finish(
        &mut self,
        mut new: Version,
        base: Option<&Version>,
        conflicts: Vec<String>,
    ) -> io::Result<()> {
        for name in &conflicts {
            set(
                &mut new,
                name,
                base.and_then(|it| it.files.get(name)).cloned(),
            );
        }
        self.record.left = conflicts;
        self.record.base = Some(new);
        self.record.unfinished.clear();
        self.save()
    }

    /// Lets the next task start with a version, although the volume loses no file and no change of a task.
    fn accept(&mut self, new: Version) -> io::Result<()> {
        let merge = self.merge(&new)?;
        let next = match self.base_for(&new)? {
            Some(mut base) if merge.conflicts.is_empty() => {
                if !self.is_waived(&new)? {
                    self.record.waiver = Waiver::default();
                }
                (merge.removed.iter()).for_each(|name| set(&mut base, name, None));
                base
            }
            Some(_) => self.waive(&merge, &new).map(|()| new)?,
            None => new,
        };
        self.finish(next, None, Vec::new())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.root.child(name.as_bytes())?.remove_file()?;
        // Only the empty ones go.
        let _ = directories_of(name)
            .rev()
            .try_for_each(|directory| self.root.child(directory.as_bytes())?.remove_directory());
        Ok(())
    }

    fn write(&self, source: &Listed, top: &Path) -> io::Result<()> {
        let name = source.name.as_str();
        for directory in directories_of(name) {
            if let Some(new) = self.root.create_directory(directory.as_bytes(), 0o700)? {
                take_owner_and_mode(&new.into(), &top.join(directory))?;
            }
        }

        let child = self.root.child(name.as_bytes())?;
        let existing = child.existing()?;
        let stays = existing == Some(FileType::RegularFile) && !source.is_link;
        if existing.is_some() && !stays {
            child.remove_file()?;
        }
        if source.is_link {
            let (parent, own) = name.rsplit_once('/').unwrap_or(("", name));
            let (parent, status) = (
                self.root.directory(parent)?,
                source.path.symlink_metadata()?,
            );
            rustix::fs::symlinkat(source.path.read_link()?, &parent, own)?;
            let owner = (
                Some(Uid::from_raw(status.uid())),
                Some(Gid::from_raw(status.gid())),
            );
            return Ok(rustix::fs::chownat(
                &parent,
                own,
                owner.0,
                owner.1,
                AtFlags::SYMLINK_NOFOLLOW,
            )?);
        }

        let mut file = match stays {
            true => self.root.find_link(name)?.overwrite()?,
            false => child.create_file()?,
        };
        io::copy(&mut File::open(&source.path)?, &mut file)?;
        match stays {
            true => Ok(()),
            false => take_owner_and_mode(&file, &source.path),
        }
    }
}

fn set(version: &mut Version, name: &str, digest: Option<String>) {
    match digest {
        Some(digest) => version.files.insert(name.to_owned(), digest),
        None => version.files.remove(name),
    };
}

/// Reads [`IMAGES`]. A task can write it, and so can only change which of its own files follow.
fn images_of(data: &Path) -> Vec<String> {
    let mut text = [0; 4_096];
    let length = rustix::fs::getxattr(data, IMAGES, &mut text[..]).unwrap_or(0);
    let text = String::from_utf8_lossy(text.get(..length).unwrap_or_default());
    text.split_whitespace().map(str::to_owned).collect()
}

/// Returns the files of an image's layer.
fn read_layer(layer: &Path, is_tracked: bool) -> io::Result<(Vec<Listed>, Version)> {
    let top = layer.join(IN_IMAGE);
    untrusted::check_directory(&top)?;
    let sources = listed::list(&top, MAX_FOLLOWED_FILES, &|_| false)?;
    let sources = sources.ok_or_else(|| io::Error::other("the project has too many files"))?;
    let digests = sources.iter().map(|it| Ok((it.name.clone(), it.digest()?)));
    let files = digests.collect::<io::Result<_>>()?;
    Ok((sources, Version { files, is_tracked }))
}

/// Returns the directories on the way to a file, from the top.
fn directories_of(name: &str) -> impl DoubleEndedIterator<Item = &str> {
    (name.match_indices('/')).filter_map(|(end, _)| name.get(..end))
}

fn take_owner_and_mode(file: &File, source: &Path) -> io::Result<()> {
    let status = fs::symlink_metadata(source)?;
    fchown(file, Some(status.uid()), Some(status.gid()))?;
    file.set_permissions(status.permissions())
}

impl Volumes {
    /// Returns what a version of the project would do to a volume. With `accepts`, a person has decided that
    /// it keeps whatever stands in the way.
    pub fn compare_with_project(
        &self,
        name: &str,
        new: Version,
        accepts: bool,
    ) -> io::Result<Merge> {
        let mut follower = Follower::open(self, name)?;
        match accepts {
            true => follower.accept(new).map(|()| Merge::default()),
            false => follower.merge(&new),
        }
    }

    /// Returns the digest of the image whose files a volume has, if it was moved or restored since its last task.
    pub(crate) fn image_of_copy(&self, name: &str) -> Option<String> {
        let Record { base, earlier, .. } = &mut Follower::open(self, name).ok()?.record;
        earlier.pop().filter(|it| base.is_none() && is_digest(it))
    }

    /// Gives a volume the files of the version that a task is about to start with.
    pub(crate) fn follow_project(&self, wanted: &ProjectFiles) -> io::Result<()> {
        let mut follower = Follower::open(self, &wanted.volume)?;
        let record = &follower.record;
        let start = (wanted.service_id, wanted.image.clone(), wanted.restarts);
        let may_catch_up =
            !record.waiver.earlier.is_empty() && record.earlier.last() == Some(&wanted.image);
        if record.applied.get(&wanted.service) == Some(&start)
            && record.unfinished.is_empty()
            && !may_catch_up
        {
            return Ok(());
        }

        let top = wanted.layer.join(IN_IMAGE);
        let (sources, new) = read_layer(&wanted.layer, wanted.is_tracked)?;
        let (is_copy, is_rollback) = (
            record.base.is_none(),
            record.earlier.contains(&wanted.image),
        );
        if is_copy && record.earlier.last() == Some(&wanted.image) {
            follower.record.base = Some(new.clone());
        } else if let Some(layer) = wanted.layer_of_copy.as_ref().filter(|_| is_copy) {
            follower.record.base = Some(read_layer(layer, wanted.is_tracked)?.1);
        }

        // A rollback, a restore and a failover go on, and leave what tasks have changed.
        let mut merge = follower.merge(&new)?;
        let is_lenient = is_copy || is_rollback;
        if let Some(name) = merge.conflicts.first().filter(|_| !is_lenient) {
            return Err(io::Error::other(format!(
                "both the project and a task have changed {name}"
            )));
        }

        // The client could not ask this node, or it would have stopped the release.
        if let Some(name) = merge
            .removed
            .first()
            .filter(|_| merge.is_doubtful && !is_lenient)
        {
            return Err(io::Error::other(format!(
                "the project lacks files that were not in Git, such as {name}; deploy again while this node is online"
            )));
        }

        if merge.is_doubtful && !is_rollback {
            merge.conflicts.append(&mut merge.removed);
        }

        // Files that were kept together stay so, and those of a copy are from one moment.
        let base = follower.base_for(&new)?;
        if !merge.conflicts.is_empty() && (is_copy || !follower.record.waiver.earlier.is_empty()) {
            follower.waive(&merge, &new)?;
            (merge.written, merge.removed) = Default::default();
        } else if !follower.is_waived(&new)? {
            follower.record.base.clone_from(&base);
            follower.record.waiver = Waiver::default();
        }

        let changed = merge.written.iter().chain(&merge.removed);
        follower.record.unfinished.extend(changed.cloned());
        if !follower.record.unfinished.is_empty() {
            follower.save()?;
            merge
                .removed
                .iter()
                .try_for_each(|name| follower.remove(name))?;
            let mut written = sources
                .iter()
                .filter(|it| merge.written.binary_search(&it.name).is_ok());
            written.try_for_each(|source| follower.write(source, &top))?;
            rustix::fs::syncfs(File::open(&follower.data)?)?;
        }

        follower.follow_modes(&sources)?;

        let Record {
            applied, earlier, ..
        } = &mut follower.record;
        applied.insert(wanted.service.clone(), start);
        earlier.retain(|it| *it != wanted.image);
        earlier.push(wanted.image.clone());
        earlier.drain(..earlier.len().saturating_sub(MAX_EARLIER));
        let images = earlier.join(" ");
        follower.finish(new, base.as_ref(), merge.conflicts)?;

        if follower.record.waiver.earlier.is_empty() {
            // Without it, the next release finds each difference of a copy to be a conflict.
            let _ = rustix::fs::setxattr(
                &follower.data,
                IMAGES,
                images.as_bytes(),
                XattrFlags::empty(),
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;

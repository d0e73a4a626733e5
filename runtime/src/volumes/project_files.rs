//! Lets the files of a volume follow the project whose path it stands for. All calls block.
//!
//! Invariants: a file that a task has changed is never written or removed. Files are written in place, as an editor
//! does under Compose, because a task may have mounted one by itself. An interrupted change is completed by the next.

use super::{Volumes, disk};
use rustix::fs::{AtFlags, FileType, Gid, Uid};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use wsw_api::volume::project::{IN_IMAGE, MAX_FOLLOWED_BYTES, MAX_FOLLOWED_FILES, Merge, Version};
use wsw_archive::listed::{self, Listed};
use wsw_archive::{Root, files, untrusted};

/// In the volume's directory. A copy on another node begins without it.
const RECORD: &str = "project.json";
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
    /// The image that each service has last started with, and its count of forced restarts. Other restarts take no
    /// files back.
    applied: BTreeMap<String, (String, u64)>,
    /// The files that the last image could execute. Modes are no part of a digest, since many tasks change them.
    programs: Option<BTreeSet<String>>,
    earlier: Vec<String>,
}

/// The project's files for one volume of a task.
#[derive(Debug)]
pub(crate) struct ProjectFiles {
    pub volume: String,
    pub service: String,
    pub restarts: u64,
    pub image: String,
    /// The image's only layer, unpacked.
    pub layer: PathBuf,
    pub is_tracked: bool,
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

    fn merge(&self, new: &Version) -> io::Result<Merge> {
        // Whatever an unfinished file has is the base, since no task has written it.
        let mut base = self.record.base.clone();
        if let Some(base) = &mut base {
            for name in &self.record.unfinished {
                base.files.remove(name);
                base.files
                    .extend(self.digest(name)?.map(|it| (name.clone(), it)));
            }
        }
        let mut merge = Merge::of(base.as_ref(), new, |name| self.digest(name))?;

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

    fn finish(&mut self, new: Version) -> io::Result<()> {
        self.record.base = Some(new);
        self.record.unfinished.clear();
        self.save()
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
    /// Returns what a version of the project would do to a volume. With `accepts`, the volume stays as it is, and
    /// counts as having that version.
    pub fn compare_with_project(
        &self,
        name: &str,
        new: Version,
        accepts: bool,
    ) -> io::Result<Merge> {
        let mut follower = Follower::open(self, name)?;
        match accepts {
            true => follower.finish(new).map(|()| Merge::default()),
            false => follower.merge(&new),
        }
    }

    /// Gives a volume the files of the version that a task is about to start with.
    pub(crate) fn follow_project(&self, wanted: &ProjectFiles) -> io::Result<()> {
        let mut follower = Follower::open(self, &wanted.volume)?;
        let record = &follower.record;
        let start = (wanted.image.clone(), wanted.restarts);
        if record.applied.get(&wanted.service) == Some(&start) && record.unfinished.is_empty() {
            return Ok(());
        }

        let top = wanted.layer.join(IN_IMAGE);
        untrusted::check_directory(&top)?;
        let sources = listed::list(&top, MAX_FOLLOWED_FILES, &|_| false)?;
        let sources = sources.ok_or_else(|| io::Error::other("the project has too many files"))?;
        let digests = sources.iter().map(|it| Ok((it.name.clone(), it.digest()?)));
        let new = Version {
            files: digests.collect::<io::Result<_>>()?,
            is_tracked: wanted.is_tracked,
        };

        // A volume that has moved has this version. A rollback leaves what the tasks of the failed one have changed.
        let merge = follower.merge(&new)?;
        let is_rollback = record.earlier.contains(&wanted.image);
        let is_lenient = merge.lacks_base || is_rollback;
        if let Some(name) = merge.conflicts.first().filter(|_| !is_lenient) {
            return Err(io::Error::other(format!(
                "both the project and a task have changed {name}"
            )));
        }

        // The client could not ask this node, or it would have stopped the release.
        if let Some(name) = merge
            .removed
            .first()
            .filter(|_| merge.is_doubtful && !is_rollback)
        {
            return Err(io::Error::other(format!(
                "the project lacks files that were not in Git, such as {name}; deploy again while this node is online"
            )));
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
        follower.finish(new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;
    use wsw_api::volume::NewVolume;

    struct Shop(tempfile::TempDir, Volumes);

    impl Shop {
        fn new() -> Self {
            let top = tempfile::tempdir().unwrap();
            let volumes = Volumes::open(top.path().join("volumes"), 0o700).unwrap();
            let new = NewVolume {
                name: "conf".into(),
                ..NewVolume::default()
            };
            volumes.make(new, None).unwrap();
            Self(top, volumes)
        }

        /// Starts a service with a version whose files have its name as their content.
        fn start(&self, service: &str, image: &str, names: &[&str]) -> io::Result<()> {
            let layer = self.0.path().join(image);
            for path in names.iter().map(|it| layer.join(IN_IMAGE).join(it)) {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, image).unwrap();
            }
            self.1.follow_project(&ProjectFiles {
                volume: "conf".into(),
                service: service.into(),
                restarts: 0,
                image: image.into(),
                layer,
                is_tracked: !image.starts_with("local"),
            })
        }

        fn path(&self, name: &str) -> PathBuf {
            self.1.data("conf").join(name)
        }

        fn show(&self) -> String {
            let all = listed::list(&self.path(""), 9, &|_| false)
                .unwrap()
                .unwrap();
            let show =
                |it: &Listed| format!("{}={}", it.name, fs::read_to_string(&it.path).unwrap());
            Vec::from_iter(all.iter().map(show)).join(" ")
        }
    }

    #[test]
    fn files_follow_a_release_and_its_rollback_beside_those_of_tasks() {
        let shop = Shop::new();
        for service in ["web", "cron"] {
            shop.start(service, "1", &["a", "old/b"]).unwrap();
        }
        fs::write(shop.path("rows"), "own").unwrap();
        let mounted = File::open(shop.path("a")).unwrap();

        shop.start("web", "2", &["a", "new/c"]).unwrap();
        shop.start("cron", "1", &[]).unwrap();
        assert_eq!(shop.show(), "a=2 new/c=2 rows=own");
        assert_eq!(io::read_to_string(mounted).unwrap(), "2");
        assert!(!shop.path("old").exists());

        fs::write(shop.path("a"), "own").unwrap();
        let refusal = shop.start("web", "3", &["a", "d"]).unwrap_err();
        assert!(refusal.to_string().ends_with("changed a"), "{refusal}");
        shop.start("web", "1", &[]).unwrap();
        assert_eq!(shop.show(), "a=own old/b=1 rows=own");
    }

    #[test]
    fn files_change_their_kind_and_mode() {
        let shop = Shop::new();
        shop.start("web", "1", &["a", "b/c", "run"]).unwrap();
        let script = shop.0.path().join("2").join(IN_IMAGE).join("run");
        fs::create_dir_all(script.parent().unwrap()).unwrap();
        fs::write(&script, "").unwrap();
        fs::set_permissions(script, fs::Permissions::from_mode(0o755)).unwrap();
        let bits = || shop.path("run").metadata().unwrap().mode() & EXECUTE;

        shop.start("web", "2", &["a/d", "b", "run"]).unwrap();
        assert_eq!((&*shop.show(), bits()), ("a/d=2 b=2 run=2", EXECUTE));
        shop.start("web", "1", &[]).unwrap();
        assert_eq!((&*shop.show(), bits()), ("a=1 b/c=1 run=1", 0));
    }

    #[test]
    fn another_checkout_removes_no_files_that_were_not_in_git() {
        let shop = Shop::new();
        shop.start("web", "local", &["photo"]).unwrap();
        let refusal = shop.start("web", "2", &[".keep"]).unwrap_err();
        assert!(refusal.to_string().contains("such as photo"), "{refusal}");
        assert_eq!(shop.show(), "photo=local");
    }

    #[test]
    fn an_interrupted_change_is_completed() {
        let shop = Shop::new();
        shop.start("web", "1", &["a"]).unwrap();
        let mut follower = Follower::open(&shop.1, "conf").unwrap();
        follower.record.unfinished.insert("a".into());
        follower.save().unwrap();
        drop(follower);
        fs::write(shop.path("a"), "half").unwrap();
        shop.start("web", "1", &[]).unwrap();
        assert_eq!(shop.show(), "a=1");
    }

    #[test]
    fn no_link_of_a_task_is_followed() {
        let shop = Shop::new();
        shop.start("web", "1", &["a"]).unwrap();
        let outside = tempfile::tempdir().unwrap();
        symlink(outside.path(), shop.path("new")).unwrap();
        assert!(shop.start("web", "2", &["a", "new/c"]).is_err());
        assert!(!disk::has_files(outside.path()));
    }
}

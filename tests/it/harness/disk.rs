//! File systems for tests of full disks, snapshots and power cuts. Requires root.

use super::leftovers::unmount_below;
use super::{Prerequisite, Setup, run};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Large enough for a node with a guest or two, and small enough to be filled quickly.
const MEBIBYTES: u64 = 48;

/// tmpfs that is unmounted on drop.
pub struct SmallDisk {
    directory: tempfile::TempDir,
}

impl SmallDisk {
    /// Mounts the file system.
    pub fn mount() -> Self {
        Self::of(MEBIBYTES)
    }

    /// The same with another size.
    pub fn of(mebibytes: u64) -> Self {
        let directory = tempfile::Builder::new()
            .prefix("w")
            .tempdir()
            .expect("there is a temporary directory");
        let options =
            std::ffi::CString::new(format!("size={mebibytes}m")).expect("no zero byte in it");
        let flags = rustix::mount::MountFlags::empty();
        rustix::mount::mount(
            "tmpfs",
            directory.path(),
            "tmpfs",
            flags,
            Some(options.as_c_str()),
        )
        .expect("root can mount a tmpfs");
        Self { directory }
    }

    /// Mount point.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Settings of a node whose data root is on this disk.
    pub fn setup(&self) -> Setup {
        Setup {
            data_root: Some(self.path().join("d")),
            ..Setup::default()
        }
    }

    /// Fills the remaining space with a file. Removing it frees the space.
    pub fn fill(&self) -> PathBuf {
        let path = self.directory.path().join("filler");
        let mut file = std::fs::File::create(&path).expect("the directory is writable");
        // Large blocks first, then down to the last byte.
        for size in [1 << 20, 4096, 1] {
            let piece = vec![0x55; size];
            while file.write_all(&piece).is_ok() {}
        }
        path
    }

    /// Leaves room for so many more files and directories. A full tmpfs still takes empty ones, unlike a disk.
    pub fn limit_inodes(&self, spare: u64) {
        super::until("a remount", || {
            let status = rustix::fs::statvfs(self.path()).expect("it is mounted");
            let options = format!("nr_inodes={}", status.f_files - status.f_ffree + spare);
            rustix::mount::mount_remount(self.path(), rustix::mount::MountFlags::empty(), options)
                .map_err(|error| error.to_string())
        });
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        unmount_below(self.directory.path());
    }
}

/// A data root whose directory `volumes` is a file system on a loop device.
pub struct LoopDisk {
    directory: tempfile::TempDir,
}

impl LoopDisk {
    /// Prerequisite of a disk with `ext4`, `xfs` or `btrfs`.
    pub fn available(kind: &'static str) -> Prerequisite<'static> {
        let known = std::fs::read_to_string("/proc/filesystems").unwrap_or_default();
        let has_it = known.split_whitespace().any(|it| it == kind);
        match Path::new("/dev/loop-control").exists() && has_it {
            true => Prerequisite::Program(if kind == "btrfs" {
                "mkfs.btrfs"
            } else {
                "xfs_io"
            }),
            false => Prerequisite::Feature("loop device with this file system", false),
        }
    }

    pub fn new(kind: &str, mebibytes: u64) -> Self {
        let directory = tempfile::Builder::new().prefix("w").tempdir();
        let disk = Self {
            directory: directory.expect("there is a temporary directory"),
        };
        std::fs::create_dir_all(disk.volumes()).expect("the directory is writable");
        let image = std::fs::File::create(disk.image()).and_then(|it| it.set_len(mebibytes << 20));
        image.expect("the directory is writable");
        run(Command::new(format!("mkfs.{kind}"))
            .arg("-q")
            .arg(disk.image()))
        .ok();
        disk.mount();
        disk
    }

    fn image(&self) -> PathBuf {
        self.directory.path().join("image")
    }

    pub fn volumes(&self) -> PathBuf {
        self.directory.path().join("d/volumes")
    }

    fn mount(&self) {
        run(Command::new("mount")
            .args(["-o", "loop"])
            .arg(self.image())
            .arg(self.volumes()))
        .ok();
    }

    /// Makes it more like a real disk: its blocks are not cached a second time, in its image.
    pub fn bypass_cache(&self) {
        let mut find = Command::new("findmnt");
        let device = run(find.args(["-n", "-o", "SOURCE"]).arg(self.volumes())).ok();
        // Not every file system below it can.
        run(Command::new("losetup").args(["--direct-io=on", device.trim()]));
    }

    /// Settings of a node with this data root.
    pub fn setup(&self) -> Setup {
        Setup {
            data_root: Some(self.directory.path().join("d")),
            ..Setup::default()
        }
    }

    /// Drops all that is not synced, on ext4 or XFS. `end` ends the processes that use the disk.
    pub fn cut_power(&self, end: impl FnOnce()) {
        run(Command::new("xfs_io")
            .args(["-x", "-c", "shutdown"])
            .arg(self.volumes()))
        .ok();
        end();
        super::until("the end of all access to the disk", || {
            let done = run(Command::new("umount").arg(self.volumes()));
            if done.code == 0 {
                Ok(())
            } else {
                Err(done.err)
            }
        });
        // Mount namespaces of other tests may have copied the mount. They lose it with its directory.
        std::fs::remove_dir(self.volumes()).expect("the mount point is empty");
        std::fs::create_dir(self.volumes()).expect("the directory is writable");
        let devices = || run(Command::new("losetup").arg("-j").arg(self.image())).ok();
        super::until_value("the release of the loop device", devices, String::is_empty);
        self.mount();
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        unmount_below(self.directory.path());
    }
}

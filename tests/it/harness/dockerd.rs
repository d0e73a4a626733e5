//! Docker's own daemon, the reference of the differential tests.
//!
//! It has network, mount and PID namespaces of its own, so its firewall rules stay inside and its
//! processes exit with the first of them. `fetch_dockerd` in `scripts/lib.sh` unpacks it.

use super::http::over_unix;
use super::leftovers::remove_group;
use super::remains::Remains;
use super::wait::until;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Runs its arguments in new namespaces. dockerd waits for its interfaces in `/sys`, which shows
/// those of the network namespace that mounted it. The shell reaps the shims.
const ISOLATED: &str = r#"
    mount --rbind /sys/fs/cgroup "$0"
    mount -t sysfs sysfs /sys
    mount --rbind "$0" /sys/fs/cgroup
    umount -l "$0"
    mount -t tmpfs tmpfs /run
    ip link set lo up
    "$@" & wait"#;

/// Running dockerd. Drop removes its processes, cgroups and files.
pub struct Dockerd {
    directory: tempfile::TempDir,
    unshare: Child,
    remains: Remains,
}

impl Dockerd {
    /// Starts the daemon and waits until its socket responds.
    pub fn start() -> Self {
        Self::start_on(None)
    }

    /// Starts it in the network namespace of a host, if there is one.
    pub fn start_on(host: Option<&super::net::Host>) -> Self {
        let programs = super::cache().expect("HOME is set").join("dockerd-newest");
        assert!(
            programs.exists(),
            "dockerd is missing: run `make test-long PART=dockerd`"
        );
        let directory = tempfile::tempdir().expect("there is a temporary directory");
        let path = |name: &str| directory.path().join(name);
        std::fs::create_dir(path("cgroup")).expect("the directory is writable");
        std::fs::write(path("daemon.json"), "{}").expect("the directory is writable");
        let log = std::fs::File::create(path("log")).expect("the directory is writable");
        let search = std::env::var("PATH").expect("PATH is set");
        let xtables = format!("usr/lib/{}-linux-gnu/xtables", std::env::consts::ARCH);
        let unshare = host
            .map_or_else(|| Command::new("env"), |host| host.enter())
            .arg("unshare")
            .args(host.is_none().then_some("--net"))
            .args(["--mount", "--pid", "--kill-child", "--mount-proc"])
            .args(["bash", "-ec", ISOLATED])
            .arg(path("cgroup"))
            .arg("dockerd")
            .arg(format!("--host=unix://{}", path("s").display()))
            .arg(format!("--data-root={}", path("d").display()))
            .arg(format!("--config-file={}", path("daemon.json").display()))
            .arg(format!("--cgroup-parent=/{}", cgroup(directory.path())))
            .env_clear()
            .env(
                "PATH",
                format!("{0}/usr/sbin:{0}/usr/bin:{search}", programs.display()),
            )
            .env("XTABLES_LIBDIR", programs.join(xtables))
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a file can be shared"))
            .stderr(log)
            .spawn()
            .expect("unshare is installed");
        let mut dockerd = Self {
            remains: Remains::of(directory.path(), &path("d")),
            directory,
            unshare,
        };
        until("dockerd's socket to answer", || {
            let status = dockerd.unshare.try_wait().expect("it is a child process");
            assert_eq!(status, None, "dockerd has exited");
            over_unix(&dockerd.directory().join("s"), "GET", "/_ping", &[])
                .map_err(|error| error.to_string())
        });
        dockerd
    }

    /// Directory with the socket `s`, and for files of the test.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// ID of a process in the daemon's network namespace.
    pub fn pid(&self) -> i32 {
        self.unshare.id() as i32
    }
}

/// Name of the cgroup above the containers of the daemon in this directory.
fn cgroup(directory: &Path) -> String {
    let name = directory.file_name().expect("it has a random name");
    format!("dockerd{}", name.display())
}

fn subdirectories(directory: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.path())
        .filter(|path| path.is_dir())
}

fn remove_cgroups(top: &Path) {
    subdirectories(top).for_each(|inner| remove_cgroups(&inner));
    remove_group(top);
}

impl Drop for Dockerd {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.remains.keep_evidence();
        }
        let _ = self.unshare.kill();
        let _ = self.unshare.wait();
        self.remains.remove();
        let root = Path::new("/sys/fs/cgroup");
        for hierarchy in subdirectories(root).chain([root.to_owned()]) {
            remove_cgroups(&hierarchy.join(cgroup(self.directory())));
        }
    }
}

//! The released versions that later ones stay compatible with: their binaries, and data roots that
//! they wrote.
//!
//! They are no part of the source tree. Each has a directory named after its commit, in the directory
//! that `WSW_RELEASES` names or in `releases` of the cache, where `scripts/build-releases` puts the
//! binaries. Invariant: tests write nothing there.

use super::raft_log::SWITCHED;
use super::{Net, Node, Prerequisite, Setup, WAN};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use wsw_planner::Encoding;

/// Port of the nodes that wrote the data roots.
const PORT: u16 = 2377;
/// Environment variable that names a directory of releases.
const RELEASES_VARIABLE: &str = "WSW_RELEASES";

/// A released version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    V0_1,
    V0_2,
    V0_3,
    V0_4,
}

impl Version {
    /// Commit that was released. `scripts/build-releases` reads these lines.
    fn commit(self) -> &'static str {
        match self {
            Self::V0_1 => "d232055",
            Self::V0_2 => "212c550",
            Self::V0_3 => "8863677",
            Self::V0_4 => "baaaabb",
        }
    }

    /// Path of a file of the release. If it is missing, the first path at which it was expected.
    fn file(self, name: &str) -> PathBuf {
        let cached = super::cache().expect("HOME is set").join("releases");
        let cached = cached.join(self.commit()).join(name);
        let Some(directory) = std::env::var_os(RELEASES_VARIABLE) else {
            return cached;
        };
        let named = Path::new(&directory).join(self.commit()).join(name);
        if named.exists() || !cached.exists() {
            named
        } else {
            cached
        }
    }

    fn packed_binary(self) -> PathBuf {
        self.file(&format!("wsw-{}.zst", std::env::consts::ARCH))
    }

    /// Version that its binary reports.
    pub fn reported(self) -> &'static str {
        match self {
            Self::V0_1 | Self::V0_2 => "0.1.0",
            Self::V0_3 => "0.3.0",
            Self::V0_4 => "0.4.0",
        }
    }

    /// Format of the data roots that it writes.
    pub fn format(self) -> u32 {
        match self {
            Self::V0_1 | Self::V0_2 => 1,
            Self::V0_3 | Self::V0_4 => 2,
        }
    }

    /// Encodings of its log once this version has continued it.
    pub fn continued_encodings(self) -> &'static [Encoding] {
        match self {
            Self::V0_1 | Self::V0_2 => &SWITCHED,
            Self::V0_3 | Self::V0_4 => &[Encoding::Numbered],
        }
    }

    /// Prerequisite of tests with the binary of this version.
    pub fn has_binary(self) -> Prerequisite<'static> {
        let what = "binary of this release: `make test-long PART=releases` builds it";
        release_file(self.packed_binary(), what)
    }

    /// Prerequisite of tests with the binary and the data roots of this version.
    pub fn is_present(self) -> Prerequisite<'static> {
        let archive = self.file("one-manager.tar.zst");
        if archive.exists() {
            return self.has_binary();
        }
        release_file(archive, "data roots of this release: set WSW_RELEASES")
    }

    /// Contents of a text file of the release.
    pub fn text(self, name: &str) -> String {
        let file = self.file(name);
        std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
    }
}

/// A checkout alone has no releases, so their tests are skipped. A run that names their directory
/// expects all files, and must not pass without them.
fn release_file(file: PathBuf, what: &'static str) -> Prerequisite<'static> {
    if std::env::var_os(RELEASES_VARIABLE).is_some() {
        Prerequisite::Path(file, "complete or unset WSW_RELEASES")
    } else {
        Prerequisite::Feature(what, file.exists())
    }
}

/// A copy of a release's files, removed with this value.
pub struct Release {
    version: Version,
    directory: tempfile::TempDir,
}

impl Release {
    /// Makes a copy without data roots.
    pub fn empty(version: Version) -> Self {
        let directory = tempfile::Builder::new()
            .prefix("r")
            .rand_bytes(5)
            .tempdir()
            .expect("the temporary directory is writable");
        // Shims run as another user.
        let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(directory.path(), open).expect("the directory is the test's own");
        Self { version, directory }
    }

    /// Unpacks the data roots of an archive.
    pub fn unpack(version: Version, archive: &str) -> Self {
        let Self { directory, .. } = Self::empty(version);
        let packed = version.file(&format!("{archive}.tar.zst"));
        let mut tar = Command::new("tar");
        succeed(
            tar.args(["--zstd", "--xattrs", "--xattrs-include=*", "-xf"])
                .arg(packed)
                .arg("-C")
                .arg(directory.path()),
        );
        Self { version, directory }
    }

    /// Unpacks the released binary.
    pub fn binary(&self) -> PathBuf {
        let file = self.directory.path().join("wsw");
        let mut zstd = Command::new("zstd");
        let packed = self.version.packed_binary();
        succeed(zstd.args(["-q", "-d"]).arg(packed).arg("-o").arg(&file));
        let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(&file, executable).expect("the file is the test's own");
        file
    }

    /// Data root of the manager with this number, from 1.
    pub fn data_root(&self, number: u8) -> PathBuf {
        self.directory.path().join(format!("m{number}.d"))
    }

    /// Address of the node with this number. All nodes have loopback addresses of the same host:
    /// they are written in the data roots.
    pub fn address(number: u8) -> Ipv4Addr {
        Ipv4Addr::new(127, 0, 0, 20 + number)
    }

    /// Starts the node with this number on its data root, with the binary under test unless
    /// `binary` names another.
    pub fn start(&self, net: &Net, number: u8, binary: Option<&Path>) -> Node {
        Node::start_with(Setup {
            data_root: Some(self.data_root(number)),
            host: Some(net.hosts[0].clone()),
            addr: Some(Self::address(number).into()),
            port: Some(PORT),
            binary: binary.map(Path::to_owned),
            flags: WAN.map(str::to_owned).to_vec(),
            ..Setup::default()
        })
    }
}

#[track_caller]
fn succeed(command: &mut Command) {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {output:?}");
}

//! The released versions that later ones stay compatible with: their binaries, and data roots that
//! they wrote.
//!
//! They are no part of the source tree: `WSW_RELEASES` names their directory, by default
//! `../shared/releases` beside the checkout. Invariant: nothing is written there.

use super::raft_log::SWITCHED;
use super::{Net, Node, Prerequisite, Setup, WAN};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use wsw_planner::Encoding;

/// Port of the nodes that wrote the data roots.
const PORT: u16 = 2377;

/// A released version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    V0_1,
    V0_2,
    V0_3,
}

/// Makes a test for each released version of each of these functions, which take the [`Version`].
macro_rules! for_each_release {
    ($($test:ident),+ $(,)?) => {
        $crate::harness::for_each_release!(@module v0_1, V0_1, $($test),+);
        $crate::harness::for_each_release!(@module v0_2, V0_2, $($test),+);
        $crate::harness::for_each_release!(@module v0_3, V0_3, $($test),+);
    };
    (@module $module:ident, $version:ident, $($test:ident),+) => {
        mod $module {
            use $crate::harness::{Prerequisite, Root, Version, require};
            $(#[test]
            fn $test() {
                let version = Version::$version;
                require!(version.is_present(), Root, Prerequisite::Program("zstd"));
                super::$test(version);
            })+
        }
    };
}
pub(crate) use for_each_release;

impl Version {
    /// Directory with the files of the release, named after its commit.
    fn source(self) -> PathBuf {
        let default = || wsw_tidy::root().join("../shared/releases");
        let releases = std::env::var_os("WSW_RELEASES").map_or_else(default, PathBuf::from);
        releases.join(match self {
            Self::V0_1 => "d232055",
            Self::V0_2 => "212c550",
            Self::V0_3 => "8863677",
        })
    }

    /// Version that its binary reports.
    pub fn reported(self) -> &'static str {
        match self {
            Self::V0_1 | Self::V0_2 => "0.1.0",
            Self::V0_3 => "0.3.0",
        }
    }

    /// Encodings of its log once this version has continued it.
    pub fn continued_encodings(self) -> &'static [Encoding] {
        match self {
            Self::V0_1 | Self::V0_2 => &SWITCHED,
            Self::V0_3 => &[Encoding::Numbered],
        }
    }

    /// Prerequisite of tests with this version, whose files a checkout alone does not have.
    pub fn is_present(self) -> Prerequisite<'static> {
        let remedy = "set WSW_RELEASES to the directory of the releases";
        Prerequisite::Path(self.source(), remedy)
    }

    /// Contents of a text file of the release.
    pub fn text(self, name: &str) -> String {
        let file = self.source().join(name);
        std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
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
        let packed = version.source().join(format!("{archive}.tar.zst"));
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
        let packed = self.version.source().join("wsw-x86_64.zst");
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

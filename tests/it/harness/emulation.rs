//! Binaries for other architectures, which the kernel starts with an emulator of `qemu-user`.
//!
//! `scripts/test-architectures` builds them and registers the emulators. An emulated process is an
//! ordinary one otherwise: it has the machine's kernel, network namespaces and files.

use super::Prerequisite;
use super::net::Net;
use super::node::{Node, Setup};
use super::wait::multiply_limits;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Emulated code takes about ten times as long. Nodes mostly wait, so less is enough for their
/// states.
const SLOWDOWN: u32 = 4;

/// Architecture that this machine emulates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Architecture {
    /// 32-bit ARM with hardware floating point, without a compiler for modules.
    Armhf,
    /// The same with the worker-only build.
    ArmhfWorker,
    /// 64-bit ARM.
    Arm64,
    /// Big-endian, 64 bits.
    S390x,
}

impl Architecture {
    /// Name that `node inspect` prints.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Armhf | Self::ArmhfWorker => "armv7l",
            Self::Arm64 => "aarch64",
            Self::S390x => "s390x",
        }
    }

    /// The binary under test, built for this architecture.
    fn binary(self) -> PathBuf {
        let variable = match self {
            Self::Armhf => "WSW_ARMHF",
            Self::ArmhfWorker => "WSW_ARMHF_WORKER",
            Self::Arm64 => "WSW_ARM64",
            Self::S390x => "WSW_S390X",
        };
        std::env::var_os(variable).map_or_else(|| PathBuf::from(variable), PathBuf::from)
    }

    /// Prerequisite of tests with this architecture: its variable names a binary, and the kernel starts
    /// it, which may be impossible in a container.
    pub fn runs(self) -> Prerequisite<'static> {
        let mut command = Command::new(self.binary());
        let status = command.arg("--version").stdout(Stdio::null()).status();
        let runs = status.is_ok_and(|status| status.success());
        Prerequisite::Feature("emulation", runs)
    }

    /// Starts a node with this architecture on a host of a test network. The calling test's time limits
    /// grow.
    pub fn node(self, net: &Net, host: usize, flags: &[&str]) -> Node {
        multiply_limits(SLOWDOWN);
        net.separate_datagrams();
        net.node_with(
            host,
            Setup {
                binary: Some(self.binary()),
                flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
                ..Setup::default()
            },
        )
    }
}

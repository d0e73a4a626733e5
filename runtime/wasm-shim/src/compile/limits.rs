//! Sandbox of the compiler process: denies files and sockets, and limits memory and CPU time.
//!
//! Owns: the compiler's limits; `sandbox` has the parts shared with the shim.
//! Invariant: a process that exits early (out of memory, out of time, a crash of the compiler) still
//! writes a report as the last line of stderr.

#![allow(unsafe_code)]

use crate::sandbox::{self, Error};
use rustix::process::{Resource, Rlimit};
use std::{io, sync::OnceLock};
use wsw_api::shim::CompileReport;

/// Limit on CPU time in seconds, for all threads together: a guest of 40 MB takes about 20.
const MAX_CPU_SECONDS: u64 = 300;

/// Confines the process until it exits. `memory` is the limit on its data in bytes.
pub fn enter(memory: u64) -> Result<(), Error> {
    report_early_ends(memory).map_err(Error::Privileges)?;
    sandbox::drop_privileges()?;
    let limit = |resource, current, maximum| {
        let limit = Rlimit {
            current: Some(current),
            maximum: Some(maximum),
        };
        rustix::process::setrlimit(resource, limit).map_err(|error| Error::Privileges(error.into()))
    };
    // Limits data instead of address space: allocators and thread stacks reserve much that they
    // never use.
    limit(Resource::Data, memory, memory)?;
    // Leaves one second between SIGXCPU, whose handler writes the report, and SIGKILL.
    limit(Resource::Cpu, MAX_CPU_SECONDS, MAX_CPU_SECONDS + 1)?;
    sandbox::deny_compiler()
}

static NO_MEMORY: OnceLock<Vec<u8>> = OnceLock::new();
static NO_TIME: OnceLock<Vec<u8>> = OnceLock::new();

/// Installs signal handlers that write the report: a failed allocation or a stack overflow aborts
/// the process, and the time limit sends SIGXCPU.
fn report_early_ends(memory: u64) -> io::Result<()> {
    let line = |message: String| {
        let mut line = serde_json::to_vec(&CompileReport::Err { message }).unwrap_or_default();
        line.insert(0, b'\n');
        line.push(b'\n');
        line
    };
    NO_MEMORY.get_or_init(|| {
        line(format!(
            "compiling it takes more than {memory} bytes of memory, or it nests too deeply"
        ))
    });
    NO_TIME.get_or_init(|| {
        line(format!(
            "compiling it takes more than {MAX_CPU_SECONDS} seconds"
        ))
    });
    for signal in [libc::SIGABRT, libc::SIGXCPU] {
        // SAFETY: a zeroed `sigaction` is valid. The handler only reads data that was written
        // before it was installed, writes it and exits.
        let installed = unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction =
                report_and_exit as extern "C" fn(libc::c_int) as libc::sighandler_t;
            action.sa_flags = libc::SA_ONSTACK;
            libc::sigaction(signal, &action, std::ptr::null_mut())
        };
        if installed != 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

extern "C" fn report_and_exit(signal: libc::c_int) {
    let line = if signal == libc::SIGXCPU {
        NO_TIME.get()
    } else {
        NO_MEMORY.get()
    };
    // SAFETY: `write` and `_exit` are async-signal-safe, and the pointer is valid for the length.
    unsafe {
        if let Some(line) = line {
            libc::write(libc::STDERR_FILENO, line.as_ptr().cast(), line.len());
        }
        libc::_exit(1);
    }
}

//! seccomp: system call filters of the Wasm shim, the compiler and the other confined processes.
//!
//! The shim has two filters. The first is an allow list of the calls that wasmtime, tokio, cap-std
//! and the C library need. Any other call fails with ENOSYS, which these libraries expect from an
//! older kernel: `clone3`, for example, falls back to `clone`, whose flags a filter can check. An
//! allow list is used because kernels gain new calls every year. The second filter fails with
//! EPERM: for calls that the shim never needs, and for allowed calls with arguments that reach
//! beyond the process.
//!
//! The compiler needs less, but the calls of its threads are less predictable. It has only a deny
//! list (the common one and its own), and a Landlock sandbox without any rules.
//!
//! The others have a deny list where the kernel has no Landlock.
//!
//! Owns: the conditions on arguments and the installation.
//! Invariant: only a kernel without filters leaves a process unfiltered; any other failure is an
//! error.

#![allow(unsafe_code)]

mod bpf;
mod calls;
#[cfg(test)]
mod interpreter;

use bpf::{Architecture, Condition, Filter, Rules, errno};
use libc::c_long;
use std::collections::BTreeMap;
use std::io;
use wsw_api::shim::Network;

/// `PAGEMAP_SCAN`: wasmtime uses it to find the touched pages of a pooled memory.
const PAGEMAP_SCAN: u32 = 0xC060_6610;
/// Commands of `fcntl` that libc does not define.
const F_SETSIG: i32 = 10;
const F_SETOWN_EX: i32 = 15;
const NAMESPACES: i32 = libc::CLONE_NEWNS
    | libc::CLONE_NEWUTS
    | libc::CLONE_NEWIPC
    | libc::CLONE_NEWUSER
    | libc::CLONE_NEWPID
    | libc::CLONE_NEWNET
    | libc::CLONE_NEWCGROUP;
/// Argument of `clone` with the flags: s390x has the stack first.
const CLONE_FLAGS: u8 = if cfg!(target_arch = "s390x") { 1 } else { 0 };
/// Bits of a socket's type, below its flags.
const SOCKET_TYPE: u32 = 0xf;
/// Operations of `socketcall`, its first argument.
const SOCKETCALL_SOCKET: u32 = 1;
const SOCKETCALL_BIND: u32 = 2;
const SOCKETCALL_CONNECT: u32 = 3;
const SOCKETCALL_LISTEN: u32 = 4;
const SOCKETCALL_SOCKETPAIR: u32 = 8;

/// Installs both filters of the shim on all threads; returns false if the kernel has no filters.
pub fn restrict_shim(network: Network) -> io::Result<bool> {
    install(&[allowed(), denied(network, std::process::id())])
}

/// Installs the compiler's deny list, if the kernel has filters.
pub fn deny_compiler() -> io::Result<()> {
    install(&[compiler_denied()])?;
    Ok(())
}

/// Denies what Landlock would, and a mount namespace does not: signals to other processes, programs, and
/// new Unix sockets, which could reach abstract ones. It has no effect if the kernel has no filters.
pub(super) fn deny_reaching_out(has_unix_sockets: bool) -> io::Result<()> {
    install(&[reaching_out(has_unix_sockets, std::process::id())]).map(drop)
}

fn reaching_out(has_unix_sockets: bool, own: u32) -> Filter {
    let mut rules = always(&[calls::DENIED]);
    // A pair leads to nobody else.
    rules.remove(&libc::SYS_socketpair);
    rules.extend(signals(own));
    if !has_unix_sockets {
        let is_unix = Condition::any_of(0, &[number(libc::AF_UNIX)]);
        rules.insert(libc::SYS_socket, vec![is_unix]);
    }
    deny(rules)
}

/// Creates the allow list of the shim.
fn allowed() -> Filter {
    Filter {
        rules: always(&[
            calls::PROCESS,
            calls::FILES,
            calls::SOCKETS,
            calls::WORD_SIZE,
            calls::OLD,
            calls::OWN,
        ]),
        matched: libc::SECCOMP_RET_ALLOW,
        otherwise: errno(libc::ENOSYS),
    }
}

/// Creates the deny list of the shim, whose process ID is `own`.
fn denied(network: Network, own: u32) -> Filter {
    let mut rules = always(&[calls::DENIED, &[libc::SYS_seccomp]]);
    rules.extend(signals(own));
    rules.extend(arguments(own));
    rules.extend(sockets(network));
    deny(rules)
}

fn compiler_denied() -> Filter {
    deny(always(&[
        calls::DENIED,
        calls::COMPILER_DENIED,
        calls::COMPILER_DENIED_OLD,
    ]))
}

fn deny(rules: Rules) -> Filter {
    Filter {
        rules,
        matched: errno(libc::EPERM),
        otherwise: libc::SECCOMP_RET_ALLOW,
    }
}

fn always(lists: &[&[c_long]]) -> Rules {
    lists
        .iter()
        .flat_map(|list| list.iter())
        .map(|call| (*call, Vec::new()))
        .collect()
}

/// Returns the calls that are denied if they could signal another process.
fn signals(own: u32) -> Rules {
    // The kernel sends signals to the owner of a descriptor.
    let sets_owner = Condition::any_of(1, &[libc::F_SETOWN, F_SETSIG, F_SETOWN_EX].map(number));
    BTreeMap::from([
        (libc::SYS_kill, vec![Condition::none_of(0, &[own])]),
        (libc::SYS_tgkill, vec![Condition::none_of(0, &[own])]),
        #[cfg(target_arch = "arm")]
        (libc::SYS_fcntl64, vec![sets_owner.clone()]),
        (libc::SYS_fcntl, vec![sets_owner]),
    ])
}

/// Returns the other calls that are denied if their arguments reach beyond the process.
fn arguments(own: u32) -> Rules {
    let is_process = Condition::any_of(CLONE_FLAGS, &[0]).masked(number(libc::CLONE_THREAD));
    let has_namespace = Condition::none_of(CLONE_FLAGS, &[0]).masked(number(NAMESPACES));
    let properties = [libc::PR_SET_NAME, libc::PR_GET_NAME, libc::PR_SET_VMA].map(number);
    let devices = [
        libc::FIONBIO as u32,
        libc::FIONREAD as u32,
        libc::FIOCLEX as u32,
        libc::TCGETS as u32,
        libc::TIOCGWINSZ as u32,
        PAGEMAP_SCAN,
    ];
    BTreeMap::from([
        (libc::SYS_clone, vec![is_process, has_namespace]),
        (
            libc::SYS_sched_setscheduler,
            vec![Condition::none_of(0, &[0])],
        ),
        (libc::SYS_prlimit64, vec![Condition::none_of(0, &[0, own])]),
        (libc::SYS_prctl, vec![Condition::none_of(0, &properties)]),
        (libc::SYS_ioctl, vec![Condition::none_of(1, &devices)]),
    ])
}

/// Returns the calls that are denied so that the shim has sockets for TCP and UDP over IP, or none
/// at all.
fn sockets(network: Network) -> Rules {
    if network == Network::None {
        let mut rules = always(&[&[
            libc::SYS_socket,
            libc::SYS_bind,
            libc::SYS_connect,
            libc::SYS_listen,
        ]]);
        rules.extend(socketcall(&[
            SOCKETCALL_SOCKET,
            SOCKETCALL_BIND,
            SOCKETCALL_CONNECT,
            SOCKETCALL_LISTEN,
            SOCKETCALL_SOCKETPAIR,
        ]));
        return rules;
    }
    let families = [libc::AF_INET, libc::AF_INET6].map(number);
    let types = [libc::SOCK_STREAM, libc::SOCK_DGRAM].map(number);
    let mut rules = socketcall(&[SOCKETCALL_SOCKETPAIR]);
    rules.insert(
        libc::SYS_socket,
        vec![
            Condition::none_of(0, &families),
            Condition::none_of(1, &types).masked(SOCKET_TYPE),
        ],
    );
    rules
}

/// Returns the denied operations of `socketcall`, the call that the C library of s390x uses for
/// sockets. A filter sees the operation, but not the family and type of a new socket: they are in
/// memory. With the network `inet` other families are therefore left to Landlock and to the
/// missing capabilities.
#[cfg(target_arch = "s390x")]
fn socketcall(operations: &[u32]) -> Rules {
    BTreeMap::from([(libc::SYS_socketcall, vec![Condition::any_of(0, operations)])])
}

#[cfg(not(target_arch = "s390x"))]
fn socketcall(_: &[u32]) -> Rules {
    Rules::new()
}

fn number(value: i32) -> u32 {
    value.cast_unsigned()
}

/// Installs filters on all threads; returns false if the kernel has none. The process must have set
/// `no_new_privs` before.
fn install(filters: &[Filter]) -> io::Result<bool> {
    // A kernel with filters fails to read a program at this address.
    let Err(error) = set_filter(std::ptr::null()) else {
        return Err(io::Error::other("the kernel accepts an empty filter"));
    };
    if !has_filters(error)? {
        return Ok(false);
    }
    for filter in filters {
        let mut program = filter
            .program(Architecture::OWN)
            .map_err(io::Error::other)?;
        let header = libc::sock_fprog {
            len: u16::try_from(program.len()).map_err(io::Error::other)?,
            filter: program.as_mut_ptr(),
        };
        set_filter(&raw const header)?;
    }
    Ok(true)
}

/// Returns whether the kernel has filters, by its error for an unreadable program. Emulators of
/// other architectures have none either.
fn has_filters(error: io::Error) -> io::Result<bool> {
    match error.raw_os_error() {
        Some(libc::EFAULT) => Ok(true),
        Some(libc::ENOSYS | libc::EINVAL) => Ok(false),
        _ => Err(error),
    }
}

/// Installs a program on all threads. The pointer is null or refers to a valid program.
fn set_filter(program: *const libc::sock_fprog) -> io::Result<()> {
    // SAFETY: the kernel copies the program and keeps no reference to it.
    let result = unsafe {
        libc::syscall(
            libc::SYS_seccomp,
            libc::SECCOMP_SET_MODE_FILTER,
            libc::SECCOMP_FILTER_FLAG_TSYNC,
            program,
        )
    };
    match result {
        0 => Ok(()),
        ..0 => Err(io::Error::last_os_error()),
        thread => Err(io::Error::other(format!(
            "thread {thread} has other filters"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::interpreter::{Call, evaluate};
    use super::*;

    const OWN: u32 = 4_711;
    const ALLOW: u32 = libc::SECCOMP_RET_ALLOW;
    const THREAD: i32 =
        libc::CLONE_VM | libc::CLONE_FILES | libc::CLONE_SIGHAND | libc::CLONE_THREAD;

    fn answer(filter: &Filter, call: c_long, arguments: &[u64]) -> u32 {
        let big_endian = cfg!(target_endian = "big");
        let call = Call::new(Architecture::OWN, big_endian, call, arguments);
        evaluate(&filter.program(Architecture::OWN).unwrap(), &call)
    }

    /// Answer of both filters of a shim: that of the second one, unless it allows the call.
    fn shim(network: Network, call: c_long, arguments: &[u64]) -> u32 {
        match answer(&denied(network, OWN), call, arguments) {
            ALLOW => answer(&allowed(), call, arguments),
            refused => refused,
        }
    }

    fn clone(flags: i32) -> u32 {
        let mut arguments = [0; 2];
        arguments[usize::from(CLONE_FLAGS)] = u64::from(number(flags));
        shim(Network::None, libc::SYS_clone, &arguments)
    }

    #[test]
    fn shims_use_files_and_memory() {
        for call in [libc::SYS_read, libc::SYS_openat, libc::SYS_munmap] {
            assert_eq!(shim(Network::None, call, &[]), ALLOW, "{call}");
        }
    }

    #[test]
    fn shims_start_threads_but_no_processes() {
        assert_eq!(clone(THREAD), ALLOW);
        for flags in [0, libc::SIGCHLD, libc::CLONE_VM | libc::CLONE_VFORK] {
            assert_eq!(clone(flags), errno(libc::EPERM), "{flags:#x}");
        }
        for flag in [libc::CLONE_NEWNET, libc::CLONE_NEWUSER, libc::CLONE_NEWNS] {
            assert_eq!(clone(THREAD | flag), errno(libc::EPERM), "{flag:#x}");
        }
        let execve = shim(Network::Inet, libc::SYS_execve, &[]);
        assert_eq!(execve, errno(libc::EPERM));
    }

    #[test]
    fn unlisted_calls_look_unimplemented() {
        for call in [libc::SYS_clone3, libc::SYS_landlock_restrict_self, 5_000] {
            let answer = shim(Network::Inet, call, &[]);
            assert_eq!(answer, errno(libc::ENOSYS), "{call}");
        }
    }

    #[test]
    fn shims_signal_only_themselves() {
        let own = u64::from(OWN);
        for call in [libc::SYS_kill, libc::SYS_tgkill] {
            assert_eq!(shim(Network::None, call, &[own, 9]), ALLOW, "{call}");
            for other in [0, 1, u64::MAX] {
                let answer = shim(Network::None, call, &[other, 9]);
                assert_eq!(answer, errno(libc::EPERM), "{call} {other}");
            }
        }
        let owner = u64::from(number(libc::F_SETOWN));
        let answer = shim(Network::None, libc::SYS_fcntl, &[3, owner, 1]);
        assert_eq!(answer, errno(libc::EPERM));
    }

    #[test]
    fn new_sockets_depend_on_the_network() {
        let socket = |network, family: i32, kind: i32| {
            let arguments = [family, kind].map(|value| u64::from(number(value)));
            shim(network, libc::SYS_socket, &arguments)
        };
        let stream = libc::SOCK_STREAM | libc::SOCK_CLOEXEC;
        assert_eq!(socket(Network::Inet, libc::AF_INET, stream), ALLOW);
        assert_eq!(
            socket(Network::Inet, libc::AF_INET6, libc::SOCK_DGRAM),
            ALLOW
        );
        for (network, family, kind) in [
            (Network::None, libc::AF_INET, stream),
            (Network::Inet, libc::AF_UNIX, stream),
            (Network::Inet, libc::AF_NETLINK, libc::SOCK_DGRAM),
            (Network::Inet, libc::AF_INET, libc::SOCK_RAW),
        ] {
            let answer = socket(network, family, kind);
            assert_eq!(answer, errno(libc::EPERM), "{network:?} {family} {kind}");
        }
    }

    #[cfg(target_arch = "s390x")]
    #[test]
    fn socketcall_creates_sockets_for_networks_only() {
        let answer = |network, operation| shim(network, libc::SYS_socketcall, &[operation]);
        let accept = 5;
        assert_eq!(answer(Network::None, accept), ALLOW);
        assert_eq!(answer(Network::Inet, u64::from(SOCKETCALL_SOCKET)), ALLOW);
        let refused = answer(Network::None, u64::from(SOCKETCALL_SOCKET));
        assert_eq!(refused, errno(libc::EPERM));
        let refused = answer(Network::Inet, u64::from(SOCKETCALL_SOCKETPAIR));
        assert_eq!(refused, errno(libc::EPERM));
    }

    #[cfg(target_arch = "arm")]
    #[test]
    fn calls_of_32_bit_architectures_are_listed() {
        let clock_gettime64 = 403;
        for call in [libc::SYS_mmap2, libc::SYS_fcntl64, clock_gettime64] {
            assert_eq!(shim(Network::None, call, &[]), ALLOW, "{call}");
        }
        let owner = u64::from(number(libc::F_SETOWN));
        let answer = shim(Network::None, libc::SYS_fcntl64, &[3, owner, 1]);
        assert_eq!(answer, errno(libc::EPERM));
    }

    #[test]
    fn compilers_open_no_files_and_sockets() {
        let filter = compiler_denied();
        for call in [libc::SYS_openat, libc::SYS_socket, libc::SYS_execve] {
            assert_eq!(answer(&filter, call, &[]), errno(libc::EPERM), "{call}");
        }
        for call in [libc::SYS_read, libc::SYS_clone3, 5_000] {
            assert_eq!(answer(&filter, call, &[]), ALLOW, "{call}");
        }
    }

    #[test]
    fn other_processes_reach_no_neighbour() {
        let filter = reaching_out(false, OWN);
        let [unix, inet] = [libc::AF_UNIX, libc::AF_INET].map(|it| u64::from(number(it)));
        for (call, argument, expected) in [
            (libc::SYS_kill, 1, errno(libc::EPERM)),
            (libc::SYS_mount, 0, errno(libc::EPERM)),
            (libc::SYS_socket, unix, errno(libc::EPERM)),
            (libc::SYS_socket, inet, ALLOW),
            (libc::SYS_socketpair, unix, ALLOW),
            (libc::SYS_kill, OWN.into(), ALLOW),
        ] {
            assert_eq!(answer(&filter, call, &[argument]), expected, "{call}");
        }
    }

    #[test]
    fn only_missing_filters_are_no_error() {
        let answer = |code| has_filters(io::Error::from_raw_os_error(code)).ok();
        assert_eq!(answer(libc::EFAULT), Some(true));
        assert_eq!(answer(libc::ENOSYS), Some(false));
        assert_eq!(answer(libc::EINVAL), Some(false));
        assert_eq!(answer(libc::EPERM), None);
    }
}

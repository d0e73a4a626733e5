//! System calls that the shim and the compiler may use or may not use.
//!
//! Owns: all lists. The parent module adds the conditions on arguments and decides which list applies to
//! which process.
//! Architectures differ in three ways. The newer ones have no calls that others replace, such as
//! `open`. 32-bit ones have separate calls for arguments of 64 bits, such as times. Each has a few
//! calls of its own.
//!
//! libc has no names for some calls; these are listed by their numbers.

use libc::c_long;

/// Memory, threads, time, signals of this process.
#[rustfmt::skip]
pub const PROCESS: &[c_long] = &[
    libc::SYS_munmap, libc::SYS_mremap, libc::SYS_mprotect, libc::SYS_madvise, libc::SYS_brk, libc::SYS_mincore, libc::SYS_msync,
    libc::SYS_membarrier, libc::SYS_memfd_create,
    libc::SYS_clone, libc::SYS_futex, libc::SYS_set_robust_list, libc::SYS_get_robust_list, libc::SYS_rseq, libc::SYS_set_tid_address,
    libc::SYS_gettid, libc::SYS_getpid, libc::SYS_getppid, libc::SYS_exit, libc::SYS_exit_group, libc::SYS_sched_yield, libc::SYS_sched_getaffinity, libc::SYS_sched_setscheduler,
    libc::SYS_getcpu, libc::SYS_prctl, libc::SYS_prlimit64, libc::SYS_getrusage,
    libc::SYS_getuid, libc::SYS_geteuid, libc::SYS_getgid, libc::SYS_getegid, libc::SYS_uname, libc::SYS_sysinfo, libc::SYS_getrandom,
    libc::SYS_clock_gettime, libc::SYS_clock_getres, libc::SYS_clock_nanosleep, libc::SYS_nanosleep, libc::SYS_gettimeofday,
    libc::SYS_rt_sigaction, libc::SYS_rt_sigprocmask, libc::SYS_rt_sigreturn, libc::SYS_sigaltstack, libc::SYS_restart_syscall,
    libc::SYS_kill, libc::SYS_tgkill,
    // Needed to install the second filter, which then denies it.
    libc::SYS_seccomp,
];

/// Files below the directories of its view, descriptors, waiting.
#[rustfmt::skip]
pub const FILES: &[c_long] = &[
    libc::SYS_read, libc::SYS_write, libc::SYS_readv, libc::SYS_writev, libc::SYS_pread64, libc::SYS_pwrite64, libc::SYS_preadv, libc::SYS_pwritev,
    libc::SYS_preadv2, libc::SYS_pwritev2, libc::SYS_lseek, libc::SYS_close, libc::SYS_close_range, libc::SYS_dup, libc::SYS_dup3, libc::SYS_fcntl,
    libc::SYS_ioctl, libc::SYS_pipe2, libc::SYS_eventfd2, libc::SYS_epoll_create1, libc::SYS_epoll_ctl, libc::SYS_epoll_pwait, libc::SYS_epoll_pwait2,
    libc::SYS_ppoll, libc::SYS_pselect6, libc::SYS_timerfd_create, libc::SYS_timerfd_settime, libc::SYS_timerfd_gettime,
    libc::SYS_openat, libc::SYS_openat2, libc::SYS_faccessat, libc::SYS_faccessat2, libc::SYS_fstat, libc::SYS_statx,
    libc::SYS_statfs, libc::SYS_fstatfs, libc::SYS_getdents64, libc::SYS_getcwd, libc::SYS_umask, libc::SYS_flock,
    libc::SYS_mkdirat, libc::SYS_unlinkat, libc::SYS_linkat, libc::SYS_symlinkat, libc::SYS_readlinkat, libc::SYS_renameat2,
    libc::SYS_utimensat, libc::SYS_fchmod, libc::SYS_fchmodat, libc::SYS_ftruncate, libc::SYS_fallocate, libc::SYS_fsync, libc::SYS_fdatasync,
    libc::SYS_copy_file_range, libc::SYS_sendfile, libc::SYS_splice,
    #[cfg(not(target_arch = "riscv64"))]
    libc::SYS_renameat,
];

/// Sockets: existing ones, those received over the handover socket and, with the network `inet`,
/// new ones.
#[rustfmt::skip]
pub const SOCKETS: &[c_long] = &[
    libc::SYS_accept4, libc::SYS_shutdown, libc::SYS_getsockname, libc::SYS_getpeername, libc::SYS_getsockopt, libc::SYS_setsockopt,
    libc::SYS_sendto, libc::SYS_sendmsg, libc::SYS_sendmmsg, libc::SYS_recvfrom, libc::SYS_recvmsg, libc::SYS_recvmmsg,
    libc::SYS_socket, libc::SYS_socketpair, libc::SYS_bind, libc::SYS_connect, libc::SYS_listen,
    #[cfg(not(target_arch = "s390x"))]
    libc::SYS_accept,
];

/// Calls for which 32-bit architectures have others.
#[rustfmt::skip]
#[cfg(target_pointer_width = "64")]
pub const WORD_SIZE: &[c_long] = &[
    libc::SYS_mmap, libc::SYS_newfstatat, libc::SYS_fadvise64, libc::SYS_sync_file_range,
];

/// Calls with offsets, sizes or times of 64 bits, or users of 32 bits. The times follow by number:
/// `clock_gettime64`, `clock_getres_time64`, `clock_nanosleep_time64`, `timerfd_gettime64`,
/// `timerfd_settime64`, `utimensat_time64`, `pselect6_time64`, `ppoll_time64`, `recvmmsg_time64`,
/// `futex_time64`.
#[rustfmt::skip]
#[cfg(target_pointer_width = "32")]
pub const WORD_SIZE: &[c_long] = &[
    libc::SYS_mmap2, libc::SYS__llseek, libc::SYS_fcntl64, libc::SYS_sendfile64, libc::SYS_ftruncate64,
    libc::SYS_stat64, libc::SYS_lstat64, libc::SYS_fstat64, libc::SYS_fstatat64, libc::SYS_statfs64, libc::SYS_fstatfs64,
    libc::SYS_getuid32, libc::SYS_geteuid32, libc::SYS_getgid32, libc::SYS_getegid32, libc::SYS_ugetrlimit,
    403, 406, 407, 410, 411, 412, 413, 414, 417, 422,
];

/// Older forms of allowed calls.
#[rustfmt::skip]
#[cfg(any(target_arch = "x86_64", target_arch = "arm", target_arch = "s390x"))]
pub const OLD: &[c_long] = &[
    libc::SYS_open, libc::SYS_stat, libc::SYS_lstat, libc::SYS_access, libc::SYS_poll, libc::SYS_epoll_wait, libc::SYS_pipe,
    libc::SYS_dup2, libc::SYS_mkdir, libc::SYS_rmdir, libc::SYS_unlink, libc::SYS_rename, libc::SYS_link, libc::SYS_symlink, libc::SYS_readlink,
    libc::SYS_chmod,
];
#[cfg(any(target_arch = "aarch64", target_arch = "riscv64"))]
pub const OLD: &[c_long] = &[];

/// Calls that exist on some architectures only.
#[cfg(target_arch = "x86_64")]
pub const OWN: &[c_long] = &[libc::SYS_select, libc::SYS_time, libc::SYS_arch_prctl];
#[cfg(target_arch = "aarch64")]
pub const OWN: &[c_long] = &[];
/// `riscv_flush_icache` and `riscv_hwprobe`.
#[cfg(target_arch = "riscv64")]
pub const OWN: &[c_long] = &[259, 258];
/// Handlers without `SA_SIGINFO` return with `sigreturn`. The last two are `cacheflush` and
/// `set_tls`.
#[rustfmt::skip]
#[cfg(target_arch = "arm")]
pub const OWN: &[c_long] = &[
    libc::SYS__newselect, libc::SYS_sigreturn, libc::SYS_send, libc::SYS_recv, libc::SYS_arm_fadvise64_64, libc::SYS_arm_sync_file_range,
    0xf_0002, 0xf_0005,
];
/// Handlers without `SA_SIGINFO` return with `sigreturn`. The C library calls `socketcall` for
/// sockets, unless it was built for new kernels only.
#[cfg(target_arch = "s390x")]
pub const OWN: &[c_long] = &[libc::SYS_select, libc::SYS_sigreturn, libc::SYS_socketcall];

/// Calls that reach beyond a confined process, or change its sandbox.
#[rustfmt::skip]
pub const DENIED: &[c_long] = &[
    libc::SYS_execve, libc::SYS_execveat, libc::SYS_ptrace, libc::SYS_process_vm_readv, libc::SYS_process_vm_writev, libc::SYS_kcmp,
    libc::SYS_pidfd_open, libc::SYS_pidfd_getfd, libc::SYS_pidfd_send_signal, libc::SYS_tkill, libc::SYS_rt_sigqueueinfo, libc::SYS_rt_tgsigqueueinfo,
    libc::SYS_mount, libc::SYS_umount2, libc::SYS_move_mount, libc::SYS_open_tree, libc::SYS_fsopen, libc::SYS_fsmount, libc::SYS_fsconfig, libc::SYS_fspick,
    libc::SYS_mount_setattr, libc::SYS_chroot, libc::SYS_pivot_root, libc::SYS_unshare, libc::SYS_setns,
    libc::SYS_bpf, libc::SYS_perf_event_open, libc::SYS_userfaultfd, libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register,
    libc::SYS_keyctl, libc::SYS_add_key, libc::SYS_request_key, libc::SYS_open_by_handle_at, libc::SYS_name_to_handle_at,
    libc::SYS_fanotify_init, libc::SYS_mknodat, libc::SYS_fchownat, libc::SYS_setuid, libc::SYS_setgid, libc::SYS_setresuid, libc::SYS_setresgid,
    libc::SYS_setgroups, libc::SYS_capset, libc::SYS_personality, libc::SYS_acct, libc::SYS_quotactl, libc::SYS_swapon, libc::SYS_syslog,
    libc::SYS_init_module, libc::SYS_finit_module, libc::SYS_delete_module, libc::SYS_kexec_load, libc::SYS_reboot, libc::SYS_socketpair,
    #[cfg(target_arch = "arm")] libc::SYS_setuid32,
    #[cfg(target_arch = "arm")] libc::SYS_setgid32,
    #[cfg(target_arch = "arm")] libc::SYS_setresuid32,
    #[cfg(target_arch = "arm")] libc::SYS_setresgid32,
    #[cfg(target_arch = "arm")] libc::SYS_setgroups32,
];

/// Further calls denied to the compiler, whose files are all open when it enters the sandbox.
#[rustfmt::skip]
pub const COMPILER_DENIED: &[c_long] = &[
    libc::SYS_socket, libc::SYS_connect, libc::SYS_bind, libc::SYS_listen, libc::SYS_accept4, libc::SYS_sendmsg, libc::SYS_openat, libc::SYS_openat2,
    libc::SYS_unlinkat, libc::SYS_renameat2, libc::SYS_linkat, libc::SYS_symlinkat, libc::SYS_mkdirat, libc::SYS_fchmodat, libc::SYS_truncate,
    libc::SYS_kill, libc::SYS_seccomp,
    #[cfg(not(target_arch = "s390x"))] libc::SYS_accept,
    #[cfg(target_arch = "s390x")] libc::SYS_socketcall,
    #[cfg(target_arch = "arm")] libc::SYS_truncate64,
];

/// Older forms of the calls denied to the compiler.
#[rustfmt::skip]
#[cfg(any(target_arch = "x86_64", target_arch = "arm", target_arch = "s390x"))]
pub const COMPILER_DENIED_OLD: &[c_long] = &[
    libc::SYS_open, libc::SYS_creat, libc::SYS_unlink, libc::SYS_rename,
];
#[cfg(any(target_arch = "aarch64", target_arch = "riscv64"))]
pub const COMPILER_DENIED_OLD: &[c_long] = &[];

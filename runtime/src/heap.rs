//! Settings for the heap of long-lived processes that use glibc.
//!
//! glibc gives each thread an arena, and every arena except the first grows by single pages, with a
//! system call for each: ten thousand tasks that start at once cost seven of them each, and these
//! block the page faults of the process's other threads. A single arena grows by 128 KiB and keeps
//! freed memory in one place. Its lock is contended only if threads keep allocating more than their
//! own caches hold, as those that instantiate a guest for each request do.
//! Never: replaces the allocator.

#![allow(unsafe_code)]

/// Arenas of a Wasm shim for each CPU: its threads for guests, those in the background, and the few others.
const ARENAS_PER_CPU: usize = 4;

/// Limits the heap to one arena. Call it before the first thread starts.
pub fn one_arena() {
    limit_arenas(1);
}

/// Gives busy threads arenas of their own. Without a limit, glibc would count the CPUs later, from
/// inside the sandbox.
pub fn arena_per_thread() {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    limit_arenas(i32::try_from(cpus * ARENAS_PER_CPU).unwrap_or(i32::MAX));
}

#[cfg(target_env = "gnu")]
fn limit_arenas(count: i32) {
    // SAFETY: the call takes two numbers, and no other thread runs yet.
    if unsafe { libc::mallopt(libc::M_ARENA_MAX, count) } == 0 {
        tracing::debug!("heap keeps an arena per thread");
    }
}

#[cfg(not(target_env = "gnu"))]
fn limit_arenas(_: i32) {}

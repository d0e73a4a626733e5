//! Settings for the heap of long-lived processes that use glibc.
//!
//! glibc gives each thread an arena, and every arena except the first grows by single pages, with a
//! system call for each: ten thousand tasks that start at once cost seven of them each, and these
//! block the page faults of the process's other threads. A single arena grows by 128 KiB, keeps
//! freed memory in one place, and has little contention, because each thread has a cache of its
//! own.
//! Never: replaces the allocator.

#![allow(unsafe_code)]

/// Environment of a Wasm shim. A request allocates more blocks of one size than the seven that glibc
/// caches for a thread, and all others take the arena's lock. A full cache has 1 MiB.
pub const LARGER_CACHES: (&str, &str) = ("GLIBC_TUNABLES", "glibc.malloc.tcache_count=32");

/// Limits the heap to one arena. Call it before the first thread starts.
pub fn one_arena() {
    #[cfg(target_env = "gnu")]
    // SAFETY: the call takes two numbers, and no other thread runs yet.
    let set = unsafe { libc::mallopt(libc::M_ARENA_MAX, 1) };
    #[cfg(target_env = "gnu")]
    if set == 0 {
        tracing::debug!("heap keeps an arena per thread");
    }
}

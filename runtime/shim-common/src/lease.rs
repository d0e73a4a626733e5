//! The terms on which a task whose volumes can fail over may be heard, and their file for a Wasm shim.
//!
//! Invariant: a file that cannot be read grants nothing.

use rustix::time::{ClockId, clock_gettime};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use wsw_api::Time;
use wsw_api::time::SECOND;

/// Returns the time since the machine's start, including suspensions.
pub fn now() -> Time {
    let time = clock_gettime(ClockId::Boottime);
    Time(time.tv_sec as u64 * SECOND + time.tv_nsec as u64)
}

/// See the module's documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Terms {
    /// By [`now`].
    pub until: Time,
    /// Each commit of SQLite waits for the standby.
    pub is_synchronous: bool,
}

impl Terms {
    pub const OPEN: Self = Self {
        until: Time(u64::MAX),
        is_synchronous: false,
    };
    pub const CLOSED: Self = Self {
        until: Time(0),
        is_synchronous: true,
    };

    /// Returns terms that satisfy both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            until: self.until.min(other.until),
            is_synchronous: self.is_synchronous || other.is_synchronous,
        }
    }

    /// Replaces the content of a file in place. It has the terms twice, because a reader may meet a write.
    pub fn write(self, file: &File) -> io::Result<()> {
        let once = [self.until.0, self.is_synchronous.into()].map(u64::to_le_bytes);
        file.write_all_at([once; 2].as_flattened().as_flattened(), 0)
    }

    pub fn read(file: &File) -> Self {
        let mut words = [[0; 8]; 4];
        let read = file.read_exact_at(words.as_flattened_mut(), 0);
        match words.map(u64::from_le_bytes) {
            [until, flag, again, same] if read.is_ok() && (until, flag) == (again, same) => Self {
                until: Time(until),
                is_synchronous: flag != 0,
            },
            _ => Self::CLOSED,
        }
    }
}

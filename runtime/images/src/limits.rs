//! Size limits of images, and the check for free disk space.
//!
//! Owns: the limits that pulls, loads and unpacking share. Announced sizes are checked before the
//! bytes are read.

use std::path::Path;
use wsw_api::runtime::{Error, Result};

/// One layer as it is stored or sent. Layers of machine learning images have some 10 GiB.
pub(crate) const MAX_LAYER: u64 = 64 << 30;
/// All layers of one image. The largest published images have some 60 GiB.
pub(crate) const MAX_IMAGE: u64 = 256 << 30;
/// One layer unpacked. Runs of zeros count, but take no disk space.
pub(crate) const MAX_UNPACKED_LAYER: u64 = 512 << 30;
/// Space kept free for the daemon's own records: at most this many bytes, and on small disks at
/// most this fraction.
const RESERVE: u64 = 64 << 20;
const RESERVED_PART: u64 = 64;

/// Adds up the blob sizes of one image and refuses the blob that exceeds a limit.
#[derive(Debug, Default)]
pub(crate) struct ImageSize(u64);

impl ImageSize {
    pub(crate) fn add(&mut self, digest: &str, size: u64, limit: u64) -> Result<()> {
        self.0 = self.0.saturating_add(size);
        if size > limit || self.0 > MAX_IMAGE {
            let (limit, image) = (limit >> 20, MAX_IMAGE >> 20);
            return Err(Error::Invalid(format!(
                "blob {digest} has {size} bytes by its manifest; at most {limit} MiB of one and {image} of an image are taken"
            )));
        }
        Ok(())
    }
}

/// Fails if the disk has no room for `size` bytes.
pub(crate) fn check_room(directory: &Path, size: u64) -> Result<()> {
    let Ok(disk) = rustix::fs::statvfs(directory) else {
        return Ok(());
    };
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let reserve = RESERVE.min(disk.f_blocks.saturating_mul(disk.f_frsize) / RESERVED_PART);
    if size.saturating_add(reserve) > free {
        let directory = directory.display();
        return Err(Error::Temporary(format!(
            "no space left on device: {directory} has {} MiB free, a layer of {} MiB does not fit",
            free >> 20,
            size >> 20
        )));
    }
    Ok(())
}

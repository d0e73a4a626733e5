//! The bytes that one caller's pulls have got, from registries and from other nodes alike.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

tokio::task_local! {
    static METER: Meter;
}

#[derive(Debug, Clone, Copy)]
struct Blob {
    size: u64,
    has_ended: bool,
}

/// Blobs by the files in which they arrive.
#[derive(Debug, Clone, Default)]
pub struct Meter(Arc<Mutex<BTreeMap<PathBuf, Blob>>>);

impl Meter {
    /// Counts the blobs that `work` transfers.
    pub async fn count<T>(&self, work: impl Future<Output = T>) -> T {
        METER.scope(self.clone(), work).await
    }

    /// Returns the bytes that have arrived, and those of all blobs whose transfer has begun.
    pub fn read(&self) -> (u64, u64) {
        let blobs = self.0.lock().clone();
        let arrived = blobs.iter().map(|(part, blob)| match blob.has_ended {
            true => blob.size,
            false => part.metadata().map_or(0, |it| it.len()),
        });
        let sizes = blobs.values().map(|it| it.size);
        (
            arrived.fold(0, u64::saturating_add),
            sizes.fold(0, u64::saturating_add),
        )
    }
}

/// Tells the caller's meter of a blob, if it has one.
pub(crate) fn note(part: PathBuf, size: u64, has_ended: bool) {
    let _ = METER.try_with(|meter| meter.0.lock().insert(part, Blob { size, has_ended }));
}

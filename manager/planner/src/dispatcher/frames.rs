//! Frames of assignments in preparation.
//!
//! Owns: the split of a set into frames. A new frame begins before a limit would be exceeded.

use super::encoded::Form;
use std::collections::BTreeSet;
use wsw_api::session::Assignments;
use wsw_api::session::chunks::ChunkDigest;
use wsw_api::session::tables::EncodedRows;

/// Maximum size of the templates, payloads, credentials and names in one frame, which is then about
/// as large as a log entry. Each of them is smaller than that.
const MAX_DEPENDENCY_BYTES: usize = 1024 * 1024;
/// Maximum size of the shared rows in one frame, unless a single value is larger.
const MAX_SHARED_BYTES: usize = 1024 * 1024;

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Frames {
    complete: bool,
    done: Vec<Assignments>,
    pub(super) open: Assignments,
    pub(super) form: Form,
    held: BTreeSet<ChunkDigest>,
    dependency_bytes: usize,
    shared_bytes: usize,
}

impl Frames {
    /// Begins the complete set, or a difference.
    pub(super) fn new(complete: bool, form: Form) -> Self {
        Self {
            complete,
            form,
            ..Self::default()
        }
    }

    /// Sends only the digests of these chunks.
    pub(super) fn leave_out(&mut self, held: BTreeSet<ChunkDigest>) {
        if self.complete && self.form == Form::Packed && !held.is_empty() {
            (self.form, self.held) = (Form::Chunks, held);
        }
    }

    /// Begins a new frame unless the open one has room.
    pub(super) fn room(&mut self, has_room: impl FnOnce(&Assignments) -> bool) {
        if !has_room(&self.open) {
            self.close();
        }
    }

    /// Returns a frame with room for a template, payload, credentials or names of this size.
    pub(super) fn for_dependency(&mut self, bytes: usize) -> &mut Assignments {
        let total = self.dependency_bytes.saturating_add(bytes);
        if self.dependency_bytes > 0 && total > MAX_DEPENDENCY_BYTES {
            self.close();
        }
        self.dependency_bytes = self.dependency_bytes.saturating_add(bytes);
        &mut self.open
    }

    /// Adds rows that other workers get, too.
    pub(super) fn share(&mut self, rows: &EncodedRows) {
        if self.form == Form::Chunks && self.held.contains(&rows.digest()) {
            return self.open.held.push(rows.digest());
        }
        let bytes = rows.as_bytes().len();
        if self.shared_bytes > 0 && self.shared_bytes.saturating_add(bytes) > MAX_SHARED_BYTES {
            self.close();
        }
        self.shared_bytes = self.shared_bytes.saturating_add(bytes);
        self.open.tables.push(rows.clone());
    }

    fn close(&mut self) {
        self.dependency_bytes = 0;
        self.shared_bytes = 0;
        let frame = std::mem::take(&mut self.open);
        self.done.push(Assignments {
            complete: self.complete,
            more: true,
            ..frame
        });
    }

    /// Returns all frames; none for a difference without content.
    pub(super) fn finish(mut self) -> Vec<Assignments> {
        let empty = self.open == Assignments::default();
        if !empty || (self.complete && self.done.is_empty()) {
            self.close();
        }
        if let Some(last) = self.done.last_mut() {
            last.more = false;
        }
        self.done
    }
}

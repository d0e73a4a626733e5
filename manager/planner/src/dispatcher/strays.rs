//! Reports of stray copies of volumes, and the answer that says which ones may be deleted.

use super::Sessions;
use crate::{Store, strays};
use wsw_api::entry::Change;
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::id::NodeId;
use wsw_api::mount::volume_name;
use wsw_api::time::Time;
use wsw_api::volume::{MAX_STRAYS, StrayCopy};

/// Length of a directory's name.
const MAX_DIRECTORY: usize = 255;

impl Sessions {
    /// Handles a node's list, and returns a change if the state has another one.
    pub(super) fn strays(
        &mut self,
        view: &Store,
        node: NodeId,
        mut rows: Vec<StrayCopy>,
    ) -> Result<Option<Change>> {
        if rows.len() > MAX_STRAYS {
            return Err(Error::invalid(format!(
                "a report of {} copies; use at most {MAX_STRAYS}",
                rows.len()
            )));
        }
        let is_plain = |name: &String| {
            name.len() <= MAX_DIRECTORY && name.bytes().all(|c| c.is_ascii_graphic())
        };
        rows.retain(|row| volume_name(&row.name).is_ok() && row.aside.iter().all(is_plain));
        if rows.iter().any(|row| row.aside.is_some())
            && let Some(live) = self.live.get_mut(&node)
        {
            let superseded = rows.iter().filter(|row| strays::is_superseded(view, row));
            live.sent.superseded = Some(superseded.map(|row| row.stamp).collect());
            self.unsent.insert(node);
            self.quiet_until = Time(0);
        }
        let is_news = view.knows(Feature::StrayCopies) && view.strays_on(&node) != rows;
        Ok(is_news.then_some(Change::SetStrays { node, rows }))
    }
}

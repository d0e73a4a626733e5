//! Volumes without a home that services write to. Each node has a separate copy, and a slot stays with its copy.

use super::Volumes;
use wsw_api::local_data::{Content, LocalData, NameDigest};
use wsw_api::volume::data::{Data, Use};
use wsw_api::volume::settings;
use wsw_api::{ServiceId, TaskId};

impl Volumes {
    /// Reports the volumes without a home that a task writes to, until the task is removed. Blocking.
    pub(crate) fn note_homeless(&self, task: TaskId, service: ServiceId, uses: &[Use]) {
        let state = self.lock();
        let is_homeless = |name: &str| {
            state.claims.any(name).is_none_or(|claim| !claim.binds())
                && (state.volumes.get(name)).is_some_and(|it| {
                    it.copy.is_none()
                        && it.options.is_empty()
                        && !settings::is_per_node([&it.labels])
                })
        };
        let written = uses.iter().filter(|it| it.writes && !it.is_per_node);
        let own = written.filter(|it| matches!(&it.data, Data::Volume(name) if is_homeless(name)));
        let rows = Vec::from_iter(own.map(|it| LocalData {
            name: NameDigest::of(it.data.name()),
            service,
            stack: None,
            content: Content::Written,
        }));

        drop(state);
        self.kept.set_volumes(task, rows);
    }
}

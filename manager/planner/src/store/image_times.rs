//! The time at which a service has got its images. It tells whether a node's image under a tag may be an older one.

use super::Store;
use wsw_api::feature::Feature;
use wsw_api::host_labels::images;
use wsw_api::object::Service;
use wsw_api::time::Time;

impl Store {
    /// Returns the latest time at which a service may have got its images.
    pub fn images_since(&self, service: &Service) -> Time {
        let estimate = || {
            let tasks = self.tasks_of_service(&service.id);
            let current = tasks.filter(|it| it.template == service.template);
            let times = current.map(|it| it.meta.created_at);
            times.fold(service.meta.updated_at, Time::min)
        };
        service.images_since.unwrap_or_else(estimate)
    }

    /// Returns that time for a service that is being written, and has its new stamp. A rollback counts like any
    /// other change, because the tag may have gone back too.
    pub(super) fn next_images_since(&self, old: Option<&Service>, new: &Service) -> Option<Time> {
        let now = new.meta.updated_at;
        let has_same =
            |old: &&Service| images(&old.spec.task.container) == images(&new.spec.task.container);
        let since = old
            .filter(has_same)
            .map_or(now, |old| self.images_since(old));
        // A clock may have been ahead at an earlier write.
        self.knows(Feature::ImageTimes).then_some(since.min(now))
    }
}

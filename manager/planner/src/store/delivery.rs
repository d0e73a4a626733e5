//! Sources, and the tags that services follow.

use super::alerts::set_rows;
use super::{ChangeSet, Store, StoredRelease};
use std::sync::Arc;
use wsw_api::access::User;
use wsw_api::follow::Followed;
use wsw_api::id::{ServiceId, UserId};
use wsw_api::release::State;
use wsw_api::source::{Outcome, Source};

impl Store {
    /// All sources, ordered by stack.
    pub fn sources(&self) -> impl ExactSizeIterator<Item = &Arc<Source>> {
        self.sources.values()
    }

    pub fn source(&self, stack: &str) -> Option<&Arc<Source>> {
        self.sources.get(stack)
    }

    /// Returns the user of an attempt that has no outcome yet.
    pub(super) fn user_of_source(&self, id: &UserId) -> Option<&Arc<User>> {
        let mut users = self.sources().filter_map(|it| Some(&it.running()?.user));
        users.find(|user| user.id == *id)
    }

    /// Returns the release of a source's last attempt, while the history has it.
    pub fn release_of(&self, source: &Source) -> Option<&StoredRelease> {
        let attempt = source.attempt.as_ref()?;
        match attempt.outcome {
            Some(Outcome::Released(number)) => {
                // Numbers begin again after a stack was removed.
                (self.release(&source.stack, number)).filter(|it| it.head.user == attempt.user.name)
            }
            Some(_) => None,
            None => self.releases_of(&source.stack).find(|it| {
                it.head.number >= attempt.first_release
                    && it.head.state != State::Staged
                    && it.head.user == attempt.user.name
            }),
        }
    }

    /// Returns the last release of a stack that has completed.
    pub fn running_release(&self, stack: &str) -> Option<&StoredRelease> {
        (self.releases_of(stack)).rfind(|it| it.head.state == State::Complete)
    }

    /// Returns the number of the last release that was as the source's project says; 0 if there is none.
    pub fn baseline(&self, source: &Source) -> u64 {
        let own = self.release_of(source).map(|it| &it.head);
        let complete = own.filter(|head| head.state == State::Complete);
        complete.map_or(source.baseline, |head| head.number)
    }

    pub fn followed(&self, service: &ServiceId) -> Option<&Arc<Followed>> {
        self.followed.get(service)
    }

    pub(super) fn set_source(
        &mut self,
        stack: &str,
        source: Option<&Arc<Source>>,
        touched: &mut ChangeSet,
    ) {
        // Gateways know the webhooks.
        touched.cluster |= self.source(stack).map(|it| it.id) != source.map(|it| it.id);
        set_rows(&mut self.sources, &[(stack.to_owned(), source.cloned())]);
    }

    pub(super) fn set_followed(&mut self, rows: &[(ServiceId, Option<Arc<Followed>>)]) {
        let mut rows = rows.to_vec();
        rows.retain(|(id, _)| self.services.contains_key(id));
        set_rows(&mut self.followed, &rows);
    }
}

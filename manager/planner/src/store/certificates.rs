//! Certificates of routes, and the swarm's credentials at their issuers.

use super::{ChangeSet, Store};
use std::sync::Arc;
use wsw_api::gateway::certificate::Certificate;
use wsw_api::payload::PayloadData;

impl Store {
    /// All certificates, ordered by host.
    pub fn certificates(&self) -> impl Iterator<Item = &Arc<Certificate>> {
        self.certificates.values()
    }

    pub fn certificate(&self, host: &str) -> Option<&Arc<Certificate>> {
        self.certificates.get(host)
    }

    /// Account at an ACME directory, or the certificate and key of the internal authority.
    pub fn issuer(&self, name: &str) -> Option<&PayloadData> {
        self.issuers.get(name)
    }

    /// True if no route can have changed since an earlier state. Takes constant time.
    pub fn has_same_routes(&self, earlier: &Self) -> bool {
        self.services.ptr_eq(&earlier.services)
            && self.payloads.ptr_eq(&earlier.payloads)
            && self.grants.ptr_eq(&earlier.grants)
            && self.feature_level() == earlier.feature_level()
    }

    pub(super) fn set_certificate(
        &mut self,
        host: &str,
        new: Option<&Certificate>,
        touched: &mut ChangeSet,
    ) {
        touched.certificates.insert(host.to_owned());
        let Some(new) = new else {
            return drop(self.certificates.remove(host));
        };
        let stored = Certificate {
            host: host.to_owned(),
            version: self.index,
            ..new.clone()
        };
        self.certificates.insert(host.to_owned(), Arc::new(stored));
    }

    pub(super) fn set_issuer(&mut self, name: &str, credentials: Option<&PayloadData>) {
        match credentials {
            Some(new) => self.issuers.insert(name.to_owned(), new.clone()),
            None => self.issuers.remove(name),
        };
    }
}

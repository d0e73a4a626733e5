//! Alerts, their mutes and their settings in the store.

use super::Store;
use imbl::OrdMap;
use std::sync::Arc;
use wsw_api::alert::settings::{CONFIG, Receiver, Settings};
use wsw_api::alert::{Address, Alert};
use wsw_api::error::Result;
use wsw_api::payload::PayloadKind;
use wsw_api::problem::Subject;
use wsw_api::time::Time;

impl Store {
    pub fn alerts(&self) -> &OrdMap<Subject, Arc<Alert>> {
        &self.alerts
    }

    /// Ends of mutes by the wall clock, some of which may have passed.
    pub fn mutes(&self) -> &OrdMap<String, Time> {
        &self.mutes
    }

    /// Fails for a config that an earlier version has accepted.
    pub fn alert_settings(&self) -> Result<Settings> {
        let config = self.payload_by_name(PayloadKind::Config, CONFIG);
        let content = config.map(|config| config.spec.data.reveal());
        let content = content.filter(|content| Settings::are_meant_by(content));
        content.map_or_else(|| Ok(Settings::default()), Settings::parse)
    }

    /// Reads the secret of a receiver.
    pub fn address_of(&self, receiver: &Receiver) -> Result<Address, String> {
        let name = &receiver.secret;
        let secret = self.payload_by_name(PayloadKind::Secret, name);
        let secret = secret.ok_or_else(|| format!("secret {name} not found"))?;
        Address::parse(secret.spec.data.reveal(), receiver.format.schemes())
            .map_err(|why| format!("secret {name}: {why}"))
    }
}

/// Sets or removes rows of a table.
pub(super) fn set_rows<K: Ord + Clone, V: Clone>(
    table: &mut OrdMap<K, V>,
    rows: &[(K, Option<V>)],
) {
    for (key, value) in rows {
        match value {
            Some(value) => table.insert(key.clone(), value.clone()),
            None => table.remove(key),
        };
    }
}

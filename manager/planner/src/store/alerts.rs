//! Alerts, their mutes and their settings in the store.

use super::Store;
use imbl::OrdMap;
use std::sync::Arc;
use wsw_api::access::stack_of;
use wsw_api::alert::settings::{CONFIG, Receiver, Settings};
use wsw_api::alert::{Address, Alert};
use wsw_api::error::Result;
use wsw_api::payload::{PayloadKind, PayloadSpec};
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
        self.address_in(&secret.spec, receiver)
            .map_err(|why| format!("secret {name}: {why}"))
    }

    /// Reads a version of that secret. The users of a stack choose the content of its secrets. So such an address
    /// gets only that stack's alerts, and needs TLS: a plain request would reach the programs of the leader's node.
    pub(crate) fn address_in(
        &self,
        secret: &PayloadSpec,
        receiver: &Receiver,
    ) -> Result<Address, String> {
        let schemes @ [_, secure] = receiver.format.schemes();
        let address = Address::parse(secret.data.reveal(), schemes)?;
        let Some(stack) = self.guarded(stack_of(&secret.annotations.labels)) else {
            return Ok(address);
        };
        let rule = if receiver.stacks != [stack] {
            format!("its receiver needs stacks: [{stack}]")
        } else if !address.url.starts_with(&format!("{secure}://")) {
            format!("its URL has to begin with {secure}://")
        } else {
            return Ok(address);
        };
        Err(format!(
            "the users of stack {stack} can replace it, so {rule}"
        ))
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

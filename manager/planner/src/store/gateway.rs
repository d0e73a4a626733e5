//! What the state says about gateways, without a look at all routes.

use super::alerts::set_rows;
use super::{ChangeSet, Store};
use imbl::OrdMap;
use std::net::IpAddr;
use wsw_api::error::Result;
use wsw_api::feature::{Feature, announced};
use wsw_api::floating::Holder;
use wsw_api::gateway::settings::{CONFIG, Settings};
use wsw_api::gateway::{is_wanted, labels, traefik};
use wsw_api::object::Node;
use wsw_api::payload::PayloadKind;
use wsw_api::spec::ServiceSpec;

/// True for a node that runs a gateway while there is a route. One whose label cannot be read gets
/// no keys.
pub fn has_gateway(node: &Node) -> bool {
    is_wanted(&node.spec.annotations.labels) == Some(true)
        && announced(&node.description) >= Feature::Gateway.level()
}

impl Store {
    /// Fails for a config that an earlier version has accepted.
    pub fn gateway_settings(&self) -> Result<Settings> {
        let config = self.payload_by_name(PayloadKind::Config, CONFIG);
        match config.or(self.unlisted_config.as_ref()) {
            Some(config) => Settings::parse(config.spec.data.reveal()),
            None => Ok(Settings::default()),
        }
    }

    /// Holders of the floating addresses.
    pub fn holders(&self) -> &OrdMap<IpAddr, Holder> {
        &self.holders
    }

    pub(super) fn set_holders(
        &mut self,
        rows: &[(IpAddr, Option<Holder>)],
        touched: &mut ChangeSet,
    ) {
        touched.holders = true;
        set_rows(&mut self.holders, rows);
    }

    /// True if the service's labels are meant for the gateway.
    pub(crate) fn is_routed(&self, spec: &ServiceSpec) -> bool {
        let own = &spec.annotations.labels;
        let reads_traefik = || {
            self.gateway_settings()
                .is_ok_and(|it| it.traefik.reads_labels)
        };
        self.knows(Feature::Gateway)
            && (labels::has_routes(own) || (traefik::has_labels(own) && reads_traefik()))
    }
}

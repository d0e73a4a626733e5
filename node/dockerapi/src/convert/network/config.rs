//! Checks of requests for config-only networks, for networks that use one, and for macvlan networks.

use wsw_api::network::MACVLAN;
use wsw_api::standalone::Macvlan;
use wsw_api::{Error, Result};
use wsw_engine_types::network::NetworkCreate;

/// Refuses settings that belong to the other one of the two networks.
pub(super) fn check(body: &NetworkCreate) -> Result<()> {
    let driver = body.driver.as_deref().unwrap_or_default();
    let is_of_swarm = body.scope.as_deref() == Some("swarm");
    let has_source = body.has_config_from();
    let has_pools = body
        .ipam
        .iter()
        .flat_map(|ipam| &ipam.config)
        .any(|pools| !pools.is_empty());
    let options = body.options.clone().unwrap_or_default();
    if body.config_only == Some(true)
        && (has_source || is_of_swarm || [body.internal, body.attachable].contains(&Some(true)))
    {
        return Err(Error::forbidden(
            "ConfigOnly: a configuration network cannot have Internal, Attachable, Scope or ConfigFrom",
        ));
    }
    if has_source && (has_pools || !options.is_empty() || body.ipv6 == Some(true)) {
        // Docker's text.
        return Err(Error::forbidden(
            "user specified configurations are not supported if the network depends on a configuration network",
        ));
    }
    if driver == MACVLAN {
        Macvlan::new(&options)?;
    } else if has_source && (is_of_swarm || driver == "overlay") {
        return Err(Error::unimplemented(
            "ConfigFrom: in the scope swarm only the driver macvlan supports it",
        ));
    }
    Ok(())
}

//! Checks of a service's settings that earlier versions stored without checking them.
//!
//! Invariant: a service that has such a setting can still be scaled and updated.

use wsw_api::spec::TaskSpec;
use wsw_api::{Result, network_options};

/// Checks the settings in which `task` differs from the service's current spec, if it has one.
pub fn check(task: &TaskSpec, current: Option<&TaskSpec>) -> Result<()> {
    if current != Some(task) {
        task.check_secret_passwords()?;
    }
    let env = &task.container.env;
    if current.is_none_or(|current| current.container.env != *env) {
        super::check_env("ContainerSpec.Env", &Some(env.clone()))?;
    }
    for attachment in &task.networks {
        if current.is_none_or(|current| !current.networks.contains(attachment)) {
            network_options::endpoint(Some(attachment.options.clone()))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::network::NetworkAttachment;

    #[test]
    fn only_new_settings_are_refused() {
        let plain = TaskSpec::default();
        let (mut nameless, mut renamed) = (plain.clone(), plain.clone());
        nameless.container.env.push("=1".into());
        renamed.networks.push(NetworkAttachment {
            network: wsw_api::NetworkId::default(),
            aliases: Vec::new(),
            options: [("com.docker.network.endpoint.ifname".into(), "lo".into())].into(),
            on_node: None,
        });
        for (task, field) in [(nameless, "Env[0]"), (renamed, "endpoint.ifname")] {
            for current in [None, Some(&plain)] {
                assert!(check(&task, current).unwrap_err().message.contains(field));
            }
            assert!(check(&task, Some(&task)).is_ok());
        }
    }
}

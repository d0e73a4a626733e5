//! Defaults of containers from the daemon's flags and its own limits.
//!
//! Owns: `--default-ulimit`, `--default-address-pool` and `--host-gateway-ip`.
//! Invariant: containers may open as many files, and dump as much core, as the daemon could when it
//! was started, unless a flag says otherwise.

use anyhow::{Result, anyhow};
use rustix::process::{Resource, getrlimit};
use wsw_api::confine::Ulimit;
use wsw_api::defaults::NodeDefaults;
use wsw_api::spec::LogDriver;
use wsw_runtime::ContainerDefaults;
use wsw_settings::Args;

/// Returns the settings of containers whose service has none. Must be called before the daemon
/// changes its own limits.
pub fn container_defaults(args: &Args) -> Result<ContainerDefaults> {
    let mut ulimits = vec![own("nofile", Resource::Nofile), own("core", Resource::Core)];
    for text in &args.default_ulimits {
        let limit = Ulimit::parse(text).map_err(|why| anyhow!("--default-ulimit: {why}"))?;
        ulimits.retain(|known| known.name != limit.name);
        ulimits.push(limit);
    }
    let pools = wsw_runtime::address_pools(&args.default_address_pools)
        .map_err(|error| anyhow!(error.message))?;
    Ok(ContainerDefaults {
        ulimits,
        pools,
        network: crate::network_defaults::read(args)?,
        dnat: args.dnat,
        host_gateway: args.host_gateway_ip,
        node: node_defaults(args)?,
    })
}

fn node_defaults(args: &Args) -> Result<NodeDefaults> {
    let log = LogDriver {
        name: args.log_driver.clone().unwrap_or_default(),
        options: crate::engine_labels::pairs("--log-opt", &args.log_opts)?,
    };
    wsw_api::log::driver(Some(&log))
        .map_err(|error| anyhow!("--log-driver, --log-opt: {}", error.message))?;
    if let Some(path) = args
        .cdi_spec_dirs
        .iter()
        .find(|path| !path.starts_with('/'))
    {
        return Err(anyhow!("--cdi-spec-dir: {path:?} is not an absolute path"));
    }
    let cgroups = args.default_cgroupns_mode.as_deref();
    let shm = args.default_shm_size.as_deref().map(|text| {
        wsw_api::values::size(text)
            .filter(|bytes| *bytes > 0)
            .ok_or_else(|| anyhow!("--default-shm-size: {text:?} is not a size such as 256m"))
    });
    Ok(NodeDefaults {
        shm_bytes: shm.transpose()?.unwrap_or_default(),
        no_new_privileges: args.no_new_privileges,
        log,
        private_cgroups: cgroups.map(|mode| mode == "private"),
        shareable_ipc: args.default_ipc_mode == "shareable",
        cdi_directories: args.cdi_spec_dirs.clone(),
    })
}

/// Returns a limit of this process.
fn own(name: &str, resource: Resource) -> Ulimit {
    let limit = getrlimit(resource);
    let number = |limit: Option<u64>| {
        limit
            .and_then(|limit| i64::try_from(limit).ok())
            .unwrap_or(-1)
    };
    Ulimit {
        name: name.into(),
        soft: number(limit.current),
        hard: number(limit.maximum),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn defaults(flags: &[&str]) -> Result<ContainerDefaults> {
        let words: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        container_defaults(&wsw_settings::parse(&words).unwrap())
    }

    #[test]
    fn flags_replace_the_daemons_own_limits() {
        let flags = ["--default-ulimit", "nofile=7:8", "--default-ulimit=cpu=9"];
        let limits = defaults(&flags).unwrap().ulimits;
        let given = |name: &str, soft, hard| Ulimit {
            name: name.to_owned(),
            soft,
            hard,
        };
        let expected = [
            own("core", Resource::Core),
            given("nofile", 7, 8),
            given("cpu", 9, 9),
        ];
        assert_eq!(limits, expected);
        let refused = defaults(&["--default-ulimit", "nofile"]).unwrap_err();
        assert!(refused.to_string().starts_with("--default-ulimit: "));
    }
}

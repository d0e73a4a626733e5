//! Environment of a container with a link to another one (`--link db:sql`): `SQL_PORT` and so on.
//!
//! Owns: Docker's names of these variables. Only links on the default bridge have them.

use std::net::Ipv4Addr;
use wsw_api::spec::Protocol;
use wsw_api::standalone::ContainerPort;

/// Returns the variables for one link. `container` is the name of the container that has it.
pub(super) fn of_link(
    container: &str,
    alias: &str,
    address: Ipv4Addr,
    exposed: &[ContainerPort],
    env: &[String],
) -> Vec<String> {
    let prefix = alias.to_uppercase().replace('-', "_");
    let mut variables = vec![format!("{prefix}_NAME=/{container}/{alias}")];
    if let Some(first) = exposed
        .iter()
        .min_by_key(|port| (port.protocol != Protocol::Tcp, port.port))
    {
        let protocol = first.protocol.as_str();
        variables.push(format!(
            "{prefix}_PORT={protocol}://{address}:{}",
            first.port
        ));
    }
    for ContainerPort { port, protocol } in exposed {
        let protocol = protocol.as_str();
        let name = format!("{prefix}_PORT_{port}_{}", protocol.to_uppercase());
        variables.extend([
            format!("{name}={protocol}://{address}:{port}"),
            format!("{name}_ADDR={address}"),
            format!("{name}_PORT={port}"),
            format!("{name}_PROTO={protocol}"),
        ]);
    }
    let inherited = env.iter().filter_map(|variable| variable.split_once('='));
    let inherited = inherited.filter(|(name, _)| !["HOME", "PATH"].contains(name));
    variables.extend(inherited.map(|(name, value)| format!("{prefix}_ENV_{name}={value}")));
    variables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_in_the_environment() {
        let port = |port| ContainerPort {
            port,
            protocol: Protocol::Tcp,
        };
        let address = Ipv4Addr::new(172, 17, 0, 5);
        let found = of_link("web", "my-db", address, &[port(5_433), port(5_432)], &[]);
        assert_eq!(found.len(), 10);
        for wanted in [
            "MY_DB_NAME=/web/my-db",
            "MY_DB_PORT=tcp://172.17.0.5:5432",
            "MY_DB_PORT_5433_TCP_ADDR=172.17.0.5",
        ] {
            assert!(found.iter().any(|variable| variable == wanted), "{wanted}");
        }
        assert_eq!(of_link("web", "db", address, &[], &[]), ["DB_NAME=/web/db"]);
    }
}

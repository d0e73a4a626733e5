//! The flags of `swarm update` for the port of users and for the audit log. They are not part of Docker's spec.

use crate::{
    Session,
    args::{Flag, Matches, values},
    errors::Error,
    request::{part, set},
};
use wsw_engine_types::access::AccessUpdate;

pub const FLAGS: &[Flag] = &[
    Flag::list(
        "api-host",
        "Name or address by which users reach the managers",
    ),
    Flag::uint("api-port", "TCP port on which managers serve users, or 0"),
    Flag::string(
        "audit-driver",
        "Log driver for a copy of the audit log, or none",
    ),
    Flag::list("audit-opt", "Option of that log driver"),
];

pub fn is_own(flag: &str) -> bool {
    FLAGS.iter().any(|own| own.long == flag)
}

pub async fn update(session: &Session, matches: &Matches) -> Result<(), Error> {
    let hosts = matches.list("api-host").iter().filter(|it| !it.is_empty());
    let update = AccessUpdate {
        port: matches.uint("api-port"),
        hosts: matches
            .changed("api-host")
            .then(|| hosts.cloned().collect()),
        audit_driver: matches.text("audit-driver").map(str::to_owned),
        audit_options: set(values::pairs(matches.list("audit-opt"))),
    };
    if update != AccessUpdate::default() {
        let body = part(&update);
        session.client.post("/wsw/access", &[], Some(&body)).await?;
    }
    Ok(())
}

//! `doctor`: lets the daemon probe its network, and prints the warnings of `info` with their fixes.

use wsw_engine_types::system::Info;

use crate::{Session, args::Matches, errors::Error, output};

pub const DETAILS: &str = "\
Checks the kernel, cgroups, the container runtime, the firewall, the clock, the disks, the UDP port
of each other node, and the DNS servers. Changes nothing. The exit code is 1 if there is a problem.";

const NO_DAEMON: &str = "start the daemon (systemctl start wsw, or wsw up), and run this as root or as a member of the group wsw";

pub async fn run(session: Session, _matches: Matches) -> Result<(), Error> {
    let info: Info = match session.client.get("/info", &[("probe", "1".into())]).await {
        Err(Error::Connect(why)) => {
            output::line(&format!("Problem: {why}\n    Fix: {NO_DAEMON}"))?;
            return Err(Error::Silent(1));
        }
        other => other?,
    };
    let warnings = info.warnings();
    if warnings.is_empty() {
        return output::line(&format!("No problems found on {}.", info.name()));
    }
    for warning in warnings {
        let problem = warning.trim_start_matches("WARNING: ");
        let lines = problem.replacen(". Fix: ", "\n    Fix: ", 1);
        output::line(&format!("Problem: {lines}"))?;
    }
    Err(Error::Silent(1))
}

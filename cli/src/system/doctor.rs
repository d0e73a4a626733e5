//! `doctor`: lets the daemon probe its network, and prints the warnings of `info` and the swarm's
//! problems with their fixes.

use wsw_api::problem::Warning;
use wsw_engine_types::system::Info;

use wsw_engine_types::diagnosis::ProblemList;

use crate::{Session, alert, args::Matches, errors::Error, format::text::harmless, output};

pub const DETAILS: &str = "\
Checks the kernel, cgroups, the container runtime, the firewall, the clock, the disks, the UDP port
of each other node, and the DNS servers. It tests the networks of containers with packets that stay
on this node. On a manager it adds the problems of the whole swarm.
Changes nothing. The exit code is 1 if there is a problem.";

const NO_DAEMON: &str = "start the daemon (systemctl start wsw, or wsw up), and run this as root or as a member of the group wsw";

fn print(Warning { problem, fix }: &Warning) -> Result<(), Error> {
    match fix.as_str() {
        "" => output::line(&format!("Problem: {problem}")),
        _ => output::line(&format!("Problem: {problem}\n    Fix: {fix}")),
    }
}

pub async fn run(session: Session, _matches: Matches) -> Result<(), Error> {
    let info: Info = match session.client.get("/info", &[("probe", "1".into())]).await {
        Err(Error::Connect(why)) => {
            print(&Warning::new(why, NO_DAEMON))?;
            return Err(Error::Silent(1));
        }
        other => other?,
    };
    let warnings = info.warnings();
    for warning in warnings {
        print(&Warning::parse(warning))?;
    }
    let mut swarm = match info.swarm().control() {
        true => match alert::problems(&session).await {
            // An earlier version.
            Err(error) if error.is_not_found() => ProblemList::default(),
            list => list?,
        },
        false => ProblemList::default(),
    };
    // The warnings have these.
    (swarm.problems).retain(|it| it.object != "machine" || it.key != info.swarm().node_id());
    for problem in &swarm.problems {
        output::line(&alert::explain(problem))?;
    }
    let is_well = warnings.is_empty() && swarm.problems.is_empty();
    if is_well {
        output::line(&match session.restricted_user().await? {
            Some(_) => {
                "No problems found in your stacks. Those of nodes are for administrators.".into()
            }
            None => format!("No problems found on {}.", info.name()),
        })?;
    }
    for advice in &swarm.advice {
        output::line(&format!("Advice: {}", harmless(advice)))?;
    }
    is_well.then_some(()).ok_or(Error::Silent(1))
}

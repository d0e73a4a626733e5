//! `wsw top`: the cluster on the terminal, or the processes of a container as docker shows them.
//!
//! `refresh` reads the lists, events and logs; `model` and `view` hold the state, `layout` draws it
//! as text, all without I/O. `live` connects them with the terminal (`screen`, `keys`).

mod keys;
mod layout;
mod line;
mod live;
mod model;
mod refresh;
mod screen;
#[cfg(test)]
mod tests;
mod view;

use crate::{
    Session,
    args::{Arity, Command, Matches, common::go},
    container,
    errors::Error,
};
use futures_util::FutureExt;
use wsw_api::worker_only::Part;

const DETAILS: &str = "\
Without a container, the services, nodes and events of the swarm are shown until \"q\" is pressed. It
needs a terminal, and a daemon that is a manager (also with -H ssh://USER@HOST).

Each task is a character behind its node: the letter of its service while it runs, in upper case if
it was created by the update under way; + while it starts, - while it stops, ! if it has failed.

Keys:
  Tab                  go from the services to the nodes and back
  Up, Down, PageUp, PageDown, Home, End
                       select a service or node, scroll in a log
  Left, Right          select a task of the node; its state is shown above the nodes
  l, Enter             follow the log of the service or task
  + - s                type a number of replicas for the service; Enter scales it, Esc does not
  Ctrl-L, Ctrl-Z       draw again, suspend
  q                    go back, quit

Environment:
  NO_COLOR             not empty: no colours

Examples:
  wsw top
  wsw -H ssh://admin@manager.example top
  wsw top my-container -eo pid,comm";

/// `wsw top`. `wsw container top` has docker's meaning alone.
pub const TOP: Command = Command::leaf(
    "top",
    "[CONTAINER [ps OPTIONS]]",
    "Display the swarm, or the running processes of a container",
    Arity::AtLeast(0),
    go!(run),
)
.rest_is_command()
.details(DETAILS);

async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    if matches.args.is_empty() {
        let shown = Part::Manager.run(|| live::run(session).map(Ok)).await;
        shown.map_err(|error| Error::Plain(error.message))?
    } else {
        container::top(session, matches).await
    }
}

//! `wsw node`.

mod add;
pub mod commands;
mod inspect;
mod install;
mod ls;
mod machine;
mod package;
mod ps;
mod rm;
mod update;
mod upgrade;

pub use add::add;
pub use inspect::{get as inspect_one, run as inspect};
pub use ls::run as ls;
pub use ps::run as ps;
pub use rm::run as rm;
pub use update::{demote, promote, run as update};
pub use upgrade::upgrade;

use wsw_engine_types::system::Info;

use super::{client::Client, errors::Error};

/// Returns the node's name or ID; `self` is the daemon's own node.
pub async fn reference(client: &Client, node: &str) -> Result<String, Error> {
    if node != "self" {
        return Ok(node.to_owned());
    }
    let info: Info = client.get("/info", &[]).await?;
    let id = info.swarm().node_id();
    if !id.is_empty() {
        return Ok(id.to_owned());
    }
    // Probably not a manager: a swarm request reports that with a better message.
    client.get_text("/nodes", &[]).await?;
    Err(Error::plain("node ID not found in /info"))
}

//! `wsw stack`: deploys a Compose file as services, networks, secrets and configs with the stack's
//! label.

mod automation;
pub mod commands;
mod deploy;
mod flags;
mod grants;
mod list;
mod objects;
mod remove;

use wsw_engine_types::Decode;

pub use deploy::{config, run as deploy};
pub use list::{ls, ps, services};
pub use remove::run as rm;

use super::{
    client::{Client, filters},
    compose::convert::NAMESPACE,
    errors::Error,
};

/// Refuses a name that consists of blanks and quotes.
fn check_name(name: &str) -> Result<(), Error> {
    if name
        .trim_matches(|c: char| c.is_whitespace() || c == '"' || c == '\'')
        .is_empty()
    {
        return Err(Error::Plain(format!("invalid stack name: {name:?}")));
    }
    Ok(())
}

/// Lists the objects of one type (`/services`, `/networks`…) that belong to a stack.
async fn of_stack<T: Decode>(client: &Client, path: &str, stack: &str) -> Result<Vec<T>, Error> {
    let label = format!("{NAMESPACE}={stack}");
    client
        .get(path, &[("filters", filters([("label", label.as_str())]))])
        .await
}

/// Like [`of_stack`], but empty if the daemon does not support the type.
async fn of_stack_if_known<T: Decode>(
    client: &Client,
    path: &str,
    stack: &str,
) -> Result<Vec<T>, Error> {
    match of_stack(client, path, stack).await {
        Err(Error::Daemon { status: 501, .. }) => Ok(Vec::new()),
        listed => listed,
    }
}

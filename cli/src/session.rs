//! Context of every command: the client and the daemon's address.

use std::rc::Rc;

use wsw_engine_types::{access::UserSummary, system::Info};

use crate::{
    client::{Client, Host},
    errors::Error,
};

#[derive(Clone)]
pub struct Session {
    pub client: Rc<Client>,
    /// Address of the daemon with its scheme.
    pub host: String,
    /// Name of the context that has selected the daemon.
    pub context: String,
}

impl Session {
    /// Returns the client's user, if it has a role in some stacks only.
    pub async fn restricted_user(&self) -> Result<Option<UserSummary>, Error> {
        if !matches!(self.client.host(), Host::Tcp(_)) {
            return Ok(None);
        }
        match self.client.get::<UserSummary>("/wsw/user", &[]).await {
            Ok(user) => Ok(Some(user).filter(|user| !user.stacks.is_empty())),
            // An earlier version, or a build without users.
            Err(Error::Daemon {
                status: 404 | 501, ..
            }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Describes the daemon, which has to be a manager.
    pub async fn manager(&self) -> Result<Info, Error> {
        let info: Info = self.client.get("/info", &[]).await?;
        if info.swarm().control() {
            return Ok(info);
        }
        let advice = "Use \"wsw swarm init\" or \"wsw swarm join\" to connect this node to swarm and try again";
        Err(Error::Plain(format!(
            "this node is not a swarm manager. {advice}"
        )))
    }
}

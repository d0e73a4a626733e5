//! Context of every command: the client and the daemon's address.

use std::rc::Rc;

use wsw_engine_types::system::Info;

use crate::{client::Client, errors::Error};

#[derive(Clone)]
pub struct Session {
    pub client: Rc<Client>,
    /// Address of the daemon with its scheme.
    pub host: String,
}

impl Session {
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

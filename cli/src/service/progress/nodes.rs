//! List of the nodes, for the tasks that do not count because their node is down.
//!
//! It is as long as the swarm is large, so it is not fetched with each poll. Until a service has
//! converged an old list only changes what is displayed.

use std::time::{Duration, Instant};

use wsw_engine_types::node::Node;

use crate::{client::Client, errors::Error};

/// Age from which on the list is fetched again.
const LIST_TTL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct NodeList {
    nodes: Vec<Node>,
    fetched: Option<Instant>,
}

impl NodeList {
    /// Fetches the list if it is old. Returns true if it did.
    pub async fn refresh(&mut self, client: &Client) -> Result<bool, Error> {
        let is_old = self.is_old(Instant::now());
        if is_old {
            self.fetch(client).await?;
        }
        Ok(is_old)
    }

    pub async fn fetch(&mut self, client: &Client) -> Result<(), Error> {
        let now = Instant::now();
        self.nodes = client.get("/nodes", &[]).await?;
        self.fetched = Some(now);
        Ok(())
    }

    pub fn all(&self) -> &[Node] {
        &self.nodes
    }

    fn is_old(&self, now: Instant) -> bool {
        let age = self.fetched.map(|at| now.duration_since(at));
        age.is_none_or(|age| age >= LIST_TTL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_is_used_for_its_lifetime() {
        let now = Instant::now();
        let mut list = NodeList::default();
        assert!(list.is_old(now) && list.all().is_empty());
        list.fetched = Some(now);
        assert!(!list.is_old(now + LIST_TTL / 2));
        assert!(list.is_old(now + LIST_TTL));
    }
}

//! Clients of the API, and the routes that each may use.
//!
//! Invariant: the decision is made on the route that will be served, never on the text of a path. A
//! new route is closed to tools and nodes until it is listed here.

use http::Method;
use tokio_util::sync::CancellationToken;
use wsw_api::Error;
use wsw_api::id::UserId;
use wsw_api::peer_api::Purpose;

/// Origin of a request.
#[derive(Debug, Clone)]
pub enum Client {
    /// A socket of the daemon: everything is allowed.
    Operator,
    /// The socket for tools.
    Tool,
    /// The port for users. The rule of each route decides.
    User(UserId),
    /// The same port, with the reason why the client is no user.
    Guest(Error),
    /// Another node. The token is cancelled when the connection to it ends.
    Peer(Purpose, CancellationToken),
}

/// Routes for one container that a manager serves for the tasks of all nodes.
pub const OF_TASKS: [&str; 22] = [
    "/containers/{}/json",
    "/containers/{}/logs",
    "/containers/{}/start",
    "/containers/{}/stop",
    "/containers/{}/restart",
    "/containers/{}/kill",
    "/containers/{}/pause",
    "/containers/{}/unpause",
    "/containers/{}/wait",
    "/containers/{}/attach",
    "/containers/{}/attach/ws",
    "/containers/{}/resize",
    "/containers/{}/exec",
    "/containers/{}/top",
    "/containers/{}/stats",
    "/containers/{}/changes",
    "/containers/{}/export",
    "/containers/{}/archive",
    "/wsw/containers/{}/connect",
    "/exec/{}/start",
    "/exec/{}/resize",
    "/exec/{}/json",
];

/// Routes for one volume that a manager passes on to its home.
pub const OF_VOLUMES: [&str; 4] = [
    "/wsw/volumes/{}/compare",
    "/wsw/volumes/{}/import",
    "/wsw/volumes/{}/export",
    "/wsw/volumes/{}/home",
];

/// What tools may read about the swarm. A worker asks a manager.
pub const OF_SWARM: [&str; 8] = [
    "/services",
    "/services/{}",
    "/tasks",
    "/tasks/{}",
    "/nodes",
    "/nodes/{}",
    "/networks",
    "/networks/{}",
];

/// What tools may read about their own node.
pub const OF_NODE: [&str; 5] = [
    "/_ping",
    "/version",
    "/info",
    "/containers/json",
    "/containers/{}/json",
];

pub const EVENTS: &str = "/events";
pub const USAGE: &str = "/wsw/usage/node";
pub const DATA: &str = "/wsw/data";

impl Client {
    pub fn may(&self, method: &Method, pattern: &str) -> bool {
        let reads = matches!(*method, Method::GET | Method::HEAD);
        let reads_swarm = reads && (OF_SWARM.contains(&pattern) || pattern == EVENTS);
        match self {
            Self::Operator | Self::User(_) | Self::Guest(_) => true,
            Self::Tool => reads_swarm || (reads && OF_NODE.contains(&pattern)),
            Self::Peer(Purpose::Discovery, _) => reads_swarm,
            Self::Peer(Purpose::Task(_), _) => OF_TASKS.contains(&pattern),
            Self::Peer(Purpose::Usage, _) => pattern == USAGE,
            Self::Peer(Purpose::Data, _) => pattern == DATA || OF_VOLUMES.contains(&pattern),
        }
    }

    /// True if the client must not see credentials.
    pub const fn is_tool(&self) -> bool {
        matches!(self, Self::Tool | Self::Peer(Purpose::Discovery, _))
    }
}

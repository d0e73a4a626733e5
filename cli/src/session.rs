//! Context of every command: the client and the daemon's address.

use std::rc::Rc;

use crate::client::Client;

#[derive(Clone)]
pub struct Session {
    pub client: Rc<Client>,
    /// Address of the daemon with its scheme.
    pub host: String,
}

//! The HTTP server for components that export a handler.
//!
//! ```text
//! connection ──► request_checks ──► replica ──► queue ──► request ──► instances ──► response_body
//!     └─ connections, watch: limits and timeouts                          └─ reuse, settle
//! an application: routing chooses the component; calls lead from one instance to another
//! ```

mod calls;
pub mod connection;
pub mod connections;
pub mod forwarded;
mod instances;
mod queue;
pub mod replica;
pub mod request;
mod request_checks;
mod response_body;
mod reuse;
mod routing;
mod settle;
mod watch;

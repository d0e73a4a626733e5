//! Interface to the server for BuildKit's protocol, which speaks HTTP/2 on upgraded connections:
//! part of the [`crate::backend::Backend`].

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use wsw_api::Result;

/// Both directions of an upgraded connection.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}
pub type RawStream = Box<dyn Duplex>;

/// BuildKit's protocol, with which the stock `docker build` works.
pub trait Buildkit: Send + Sync + 'static {
    /// Serves a connection of `POST /grpc` until the client closes it.
    fn serve(&self, connection: RawStream) -> BoxFuture<'static, ()>;
    /// Checks whether a client can open a session with this id.
    fn check_session(&self, id: &str) -> Result<()>;
    /// Uses a connection of `POST /session` until the client closes it: there the client is the
    /// server, for its files and secrets.
    fn open_session(&self, id: String, connection: RawStream) -> BoxFuture<'static, ()>;
}

//! Interface to the server for BuildKit's protocol, which speaks HTTP/2:
//! part of the [`crate::backend::Backend`].

pub use axum::{body::Body, extract::Request, response::Response};
use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use wsw_api::Result;

/// Both directions of an upgraded connection.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}
pub type RawStream = Box<dyn Duplex>;

/// BuildKit's protocol, with which the stock `docker build` works.
pub trait Buildkit: Send + Sync + 'static {
    /// Answers one call of gRPC.
    fn call(&self, request: Request) -> BoxFuture<'static, Response>;
    /// Serves a connection of `POST /grpc` until the client closes it.
    fn serve(&self, connection: RawStream) -> BoxFuture<'static, ()>;
    /// Checks whether a client can open a session with this id.
    fn check_session(&self, id: &str) -> Result<()>;
    /// Uses a connection of `POST /session` until the client closes it: there the client is the
    /// server, for its files and secrets.
    fn open_session(&self, id: String, connection: RawStream) -> BoxFuture<'static, ()>;
}

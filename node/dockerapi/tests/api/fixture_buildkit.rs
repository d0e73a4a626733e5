//! Server for connections of BuildKit's protocol that returns what it reads.

use futures_util::future::BoxFuture;
use tokio::io::AsyncWriteExt;
use wsw_api::{Error, Result};
use wsw_dockerapi::backend::{Buildkit, RawStream, Request, Response};

/// Server that greets with what it was called for, and returns what it reads.
pub struct Echo;

async fn echo(greeting: String, connection: RawStream) {
    let (mut reader, mut writer) = tokio::io::split(connection);
    writer.write_all(greeting.as_bytes()).await.unwrap();
    tokio::io::copy(&mut reader, &mut writer).await.unwrap();
    writer.shutdown().await.unwrap();
}

impl Buildkit for Echo {
    fn call(&self, request: Request) -> BoxFuture<'static, Response> {
        Box::pin(async { Response::new(request.into_body()) })
    }
    fn serve(&self, connection: RawStream) -> BoxFuture<'static, ()> {
        Box::pin(echo("grpc ".into(), connection))
    }
    fn check_session(&self, id: &str) -> Result<()> {
        match id {
            "taken" => Err(Error::conflict("session taken already exists")),
            _ => Ok(()),
        }
    }
    fn open_session(&self, id: String, connection: RawStream) -> BoxFuture<'static, ()> {
        Box::pin(echo(format!("session {id} "), connection))
    }
}

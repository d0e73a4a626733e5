//! Client's side of a call: requests on a connection that the other side opened.

use super::frame::{Messages, encode};
use super::status::{self, Code, Status};
use super::{Body, CONTENT_TYPE};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http::{HeaderMap, HeaderValue, Method, Request, Uri, header};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use std::convert::Infallible;
use tokio::io::{AsyncRead, AsyncWrite};

/// Connection for calls; clones share it.
#[derive(Clone)]
pub struct Channel(SendRequest<Body>);

fn lost(error: &hyper::Error) -> Status {
    Status::new(
        Code::UNAVAILABLE,
        format!("the client closed its session: {error}"),
    )
}

impl Channel {
    /// Starts HTTP/2 on a connection. Calls proceed only while the returned future is polled; it
    /// closes with the connection.
    pub async fn open<T>(io: T) -> Result<(Self, impl Future<Output = ()> + Send), Status>
    where
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(io))
            .await
            .map_err(|error| lost(&error))?;
        let running = async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "session of a build closed");
            }
        };
        Ok((Self(sender), running))
    }

    /// Calls a method with one message in both directions.
    pub async fn call<A: Message + Default>(
        &self,
        method: &'static str,
        query: &impl Message,
    ) -> Result<A, Status> {
        let body = Full::new(encode(query)).boxed_unsync();
        let mut answers = self.send(method, HeaderMap::new(), body).await?;
        let answer = answers.next().await?;
        answer.ok_or_else(|| Status::new(Code::INTERNAL, format!("{method} gave no answer")))
    }

    /// Calls a method with a stream of messages in both directions. `frames` are encoded messages.
    pub async fn stream(
        &self,
        method: &'static str,
        metadata: HeaderMap,
        frames: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Answers, Status> {
        let frames = frames.map(|frame| Ok::<_, Infallible>(Frame::data(frame)));
        let body = StreamBody::new(frames).boxed_unsync();
        self.send(method, metadata, body).await
    }

    async fn send(
        &self,
        method: &'static str,
        metadata: HeaderMap,
        body: Body,
    ) -> Result<Answers, Status> {
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = Uri::builder()
            .scheme("http")
            .authority("localhost")
            .path_and_query(method)
            .build()
            .map_err(|error| Status::new(Code::INTERNAL, error.to_string()))?;
        *request.headers_mut() = metadata;
        let headers = request.headers_mut();
        headers.insert(header::CONTENT_TYPE, CONTENT_TYPE);
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
        let mut sender = self.0.clone();
        let response = sender.send_request(request).await;
        let (parts, body) = response.map_err(|error| lost(&error))?.into_parts();
        let mut messages = Messages::new(body);
        // A call without answers has its status in the headers.
        if status::is_in(&parts.headers) {
            status::read(&parts.headers)?;
            messages.trailers = Some(parts.headers);
        }
        Ok(Answers(messages))
    }
}

/// Answers of one call.
pub struct Answers(Messages);

impl Answers {
    /// Returns the next answer; none when the call succeeded and has no more.
    pub async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        if let Some(message) = self.0.next().await? {
            return Ok(Some(message));
        }
        match self.0.trailers.take() {
            Some(trailers) => status::read(&trailers).map(|()| None),
            None => Err(Status::new(
                Code::UNAVAILABLE,
                "the client closed its session",
            )),
        }
    }
}

//! Server's side of a call: reading the request, writing the response.

use super::frame::{Messages, Received, encode};
use super::status::{self, Code, Status};
use super::{Body, CONTENT_TYPE};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, future, stream};
use http::{HeaderMap, Response, header};
use http_body_util::{BodyExt, Empty, StreamBody};
use hyper::body::Frame;
use prost::Message;
use std::convert::Infallible;

/// Reads the only message of a request.
pub async fn read<M: Message + Default>(body: impl Received) -> Result<M, Status> {
    let message = Messages::new(body).next().await?;
    message.ok_or_else(|| Status::new(Code::INVALID_ARGUMENT, "the request has no message"))
}

/// Creates the response of a call with one answer.
pub fn respond<M: Message>(result: Result<M, Status>) -> Response<Body> {
    match result {
        Ok(message) => respond_all(stream::iter([encode(&message)])),
        Err(status) => refuse(&status),
    }
}

/// Creates the response of a call with any number of answers, given as frames.
pub fn respond_all(frames: impl Stream<Item = Bytes> + Send + 'static) -> Response<Body> {
    let mut trailers = HeaderMap::new();
    status::write_ok(&mut trailers);
    let frames = frames
        .map(Frame::data)
        .chain(stream::once(future::ready(Frame::trailers(trailers))))
        .map(Ok::<_, Infallible>);
    response(StreamBody::new(frames).boxed_unsync())
}

/// Creates the response of a call that failed.
pub fn refuse(status: &Status) -> Response<Body> {
    let mut response = response(Empty::new().boxed_unsync());
    status.write(response.headers_mut());
    response
}

fn response(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, CONTENT_TYPE);
    response
}

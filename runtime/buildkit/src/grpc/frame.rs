//! Messages in a stream of bytes: each has a prefix of five bytes, with its length.
//!
//! Invariant: at most [`MAX_MESSAGE`] bytes and one received piece are buffered.

use super::status::{Code, Status};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::HeaderMap;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use prost::Message;

/// Size of one received message. BuildKit accepts the same.
pub const MAX_MESSAGE: usize = 16 << 20;
/// A flag for compression, then the length.
const PREFIX: usize = 5;

/// Encodes a message with its prefix.
pub fn encode(message: &impl Message) -> Bytes {
    let content = message.encode_to_vec();
    let mut frame = BytesMut::with_capacity(PREFIX + content.len());
    frame.put_u8(0);
    frame.put_u32(u32::try_from(content.len()).unwrap_or(u32::MAX));
    frame.put_slice(&content);
    frame.freeze()
}

/// Removes the next message from the buffer; none if it is not complete yet.
fn take(buffer: &mut BytesMut) -> Result<Option<Bytes>, Status> {
    let Some(prefix) = buffer.first_chunk::<PREFIX>() else {
        return Ok(None);
    };
    let [compressed, length @ ..] = *prefix;
    if compressed != 0 {
        let message = "compressed messages are not supported";
        return Err(Status::new(Code::UNIMPLEMENTED, message));
    }
    let length = u32::from_be_bytes(length) as usize;
    if length > MAX_MESSAGE {
        let message = format!("message of {length} bytes is larger than {MAX_MESSAGE} bytes");
        return Err(Status::new(Code::RESOURCE_EXHAUSTED, message));
    }
    if buffer.len() < PREFIX + length {
        return Ok(None);
    }
    buffer.advance(PREFIX);
    Ok(Some(buffer.split_to(length).freeze()))
}

/// Body of a request or response that is received.
pub trait Received:
    hyper::body::Body<Data = Bytes, Error: std::fmt::Display> + Send + 'static
{
}
impl<B: hyper::body::Body<Data = Bytes, Error: std::fmt::Display> + Send + 'static> Received for B {}

/// Messages of a received body.
pub struct Messages {
    body: UnsyncBoxBody<Bytes, String>,
    buffer: BytesMut,
    pub(super) trailers: Option<HeaderMap>,
}

impl Messages {
    pub fn new(body: impl Received) -> Self {
        Self {
            body: body.map_err(|error| error.to_string()).boxed_unsync(),
            buffer: BytesMut::new(),
            trailers: None,
        }
    }

    /// Returns the next message; none at the end of the body.
    pub async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        let Some(content) = self.next_bytes().await? else {
            return Ok(None);
        };
        M::decode(content).map(Some).map_err(|error| {
            let message = format!("message could not be read: {error}");
            Status::new(Code::INVALID_ARGUMENT, message)
        })
    }

    /// Returns the next message as it was sent.
    pub async fn next_bytes(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(content) = take(&mut self.buffer)? {
                return Ok(Some(content));
            }
            let Some(frame) = self.body.frame().await else {
                break;
            };
            let frame = frame.map_err(|error| {
                Status::new(Code::UNAVAILABLE, format!("connection lost: {error}"))
            })?;
            match frame.into_data() {
                Ok(data) => self.buffer.extend_from_slice(&data),
                Err(frame) => self.trailers = frame.into_trailers().ok(),
            }
        }
        if self.buffer.is_empty() {
            Ok(None)
        } else {
            let message = "the stream ended within a message";
            Err(Status::new(Code::INVALID_ARGUMENT, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::control::StatusRequest;

    fn message(build: &str) -> StatusRequest {
        StatusRequest {
            build: build.into(),
        }
    }

    #[test]
    fn finds_messages_in_pieces_of_any_size() {
        let sent = [message("first"), message(""), message("third")];
        let bytes: Vec<u8> = sent.iter().flat_map(encode).collect();
        for size in 1..bytes.len() {
            let mut buffer = BytesMut::new();
            let mut received = Vec::new();
            for piece in bytes.chunks(size) {
                buffer.extend_from_slice(piece);
                while let Some(content) = take(&mut buffer).unwrap() {
                    received.push(StatusRequest::decode(content).unwrap());
                }
            }
            assert_eq!(received, sent, "pieces of {size} bytes");
        }
    }

    #[test]
    fn refuses_large_and_compressed_messages() {
        let mut large = BytesMut::from(&[0, 0xff, 0, 0, 0][..]);
        assert_eq!(take(&mut large).unwrap_err().code, Code::RESOURCE_EXHAUSTED);
        let mut compressed = BytesMut::from(&[1, 0, 0, 0, 0][..]);
        assert_eq!(take(&mut compressed).unwrap_err().code, Code::UNIMPLEMENTED);
    }
}

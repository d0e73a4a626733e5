//! Docker's multiplexed streams: each chunk of output has an 8-byte header (stream, 0, 0, 0, length
//! in big endian).
//!
//! Owns: the frame format and the prefixes of log lines. Never: reads logs.

use crate::time;
use bytes::{BufMut, Bytes, BytesMut};
use wsw_api::log::{Line, Stream};

/// Stream of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Channel {
    Stdout = 1,
    Stderr = 2,
    /// Errors of the daemon about the stream. The CLI prints them and fails.
    SystemError = 3,
}

impl From<Stream> for Channel {
    fn from(stream: Stream) -> Self {
        match stream {
            Stream::Stdout => Self::Stdout,
            Stream::Stderr => Self::Stderr,
        }
    }
}

/// Output format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Layout {
    /// With frames; false for the raw bytes of a terminal.
    pub framed: bool,
    /// With the time before each line.
    pub timestamps: bool,
}

/// Content types of output with frames, and of output that may have none.
pub const MULTIPLEXED: &str = "application/vnd.docker.multiplexed-stream";
pub const RAW: &str = "application/vnd.docker.raw-stream";

/// Encodes a frame.
pub fn frame(channel: Channel, parts: &[&[u8]]) -> Bytes {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut out = BytesMut::with_capacity(8 + length);
    out.put_slice(&[channel as u8, 0, 0, 0]);
    out.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
    parts.iter().for_each(|part| out.put_slice(part));
    out.freeze()
}

/// Encodes a log line in the requested format, optionally with its details.
pub fn line(line: &Line, details: Option<&str>, layout: Layout) -> Bytes {
    let mut prefix = String::new();
    if layout.timestamps {
        prefix.push_str(&time::fixed(line.time));
        prefix.push(' ');
    }
    if let Some(details) = details {
        prefix.push_str(details);
        prefix.push(' ');
    }
    write(line.stream.into(), &[prefix.as_bytes(), &line.text], layout)
}

/// Encodes a warning at the end of a stream.
pub fn warning(text: &str, layout: Layout) -> Bytes {
    write(
        Channel::SystemError,
        &[b"Error grabbing logs: ", text.as_bytes(), b"\n"],
        layout,
    )
}

fn write(channel: Channel, parts: &[&[u8]], layout: Layout) -> Bytes {
    if layout.framed {
        frame(channel, parts)
    } else {
        Bytes::from(parts.concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::{NodeId, ServiceId, TaskId, Time};

    #[test]
    fn frames_lines_with_prefixes() {
        let record = Line {
            time: Time(1_700_000_000_120_000_000),
            stream: Stream::Stderr,
            node: NodeId::from_bytes([1; 16]),
            service: ServiceId::from_bytes([2; 16]),
            task: TaskId::from_bytes([3; 16]),
            text: b"hello\n".to_vec(),
        };
        let layout = Layout {
            framed: true,
            timestamps: true,
        };
        let bytes = line(&record, Some("a=b"), layout);
        let text = String::from_utf8(bytes[8..].to_vec()).unwrap();
        assert_eq!(bytes[..4], [2, 0, 0, 0]);
        assert_eq!(
            u32::from_be_bytes(bytes[4..8].try_into().unwrap()) as usize,
            text.len()
        );
        assert_eq!(text, "2023-11-14T22:13:20.120000000Z a=b hello\n");
        let raw = line(
            &record,
            None,
            Layout {
                framed: false,
                timestamps: false,
            },
        );
        assert_eq!(raw, &b"hello\n"[..]);
        assert_eq!(
            line(
                &record,
                Some(""),
                Layout {
                    framed: false,
                    timestamps: false
                }
            ),
            &b" hello\n"[..],
            "as moby"
        );
    }
}

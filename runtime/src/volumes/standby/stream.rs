//! The stream from a home to its standby.
//!
//! ```text
//!   standby   Position                                   Confirmed            Confirmed
//!   home                 Begin  Pass …  Pass …  Commit               Append …
//! ```
//! Owns: its messages, and the frames around the changes of a pass.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use wsw_api::Time;
use wsw_api::time::Nanos;
use wsw_api::volume::CopyId;
use wsw_archive::mirror::write_message;

/// Random number of a snapshot.
pub(super) type Serial = u64;

/// First message: the snapshot that the standby has, if any.
#[derive(Serialize, Deserialize)]
pub(super) struct Position(pub Option<Serial>);

/// The standby has synced and applied everything so far. A refusal closes the connection instead.
#[derive(Serialize, Deserialize)]
pub(super) struct Confirmed;

/// Message of the home.
#[derive(Serialize, Deserialize)]
pub(super) enum Message {
    /// Begins the changes since the last snapshot, or a whole copy of so many bytes.
    Begin {
        volumes: Vec<Offered>,
        whole: Option<u64>,
    },
    /// A pass over the volume with this index follows, as [`Framed`] writes it.
    Pass(u32),
    /// Ends the changes. The snapshot was taken this long after `Begin` was sent.
    Commit { serial: Serial, delay: Nanos },
    /// Commits in a write-ahead log of the first volume. So many bytes follow.
    Append {
        file: String,
        offset: u64,
        length: u32,
    },
}

/// A volume of the home.
#[derive(Serialize, Deserialize)]
pub(super) struct Offered {
    pub name: String,
    pub copy: CopyId,
    pub created: Time,
    pub labels: BTreeMap<String, String>,
}

pub(super) fn send(output: &mut impl Write, message: &impl Serialize) -> io::Result<()> {
    write_message(output, message).and_then(|()| output.flush())
}

/// Bytes in frames, each behind its length. An empty one ends them.
pub(super) struct Framed<S> {
    stream: S,
    /// Unread bytes of the current frame; none after the last one.
    unread: Option<u32>,
}

impl<S> Framed<S> {
    pub(super) const fn new(stream: S) -> Self {
        let unread = Some(0);
        Self { stream, unread }
    }
}

impl<S: Write> Framed<S> {
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.stream.write_all(&0_u32.to_le_bytes())
    }
}

impl<S: Write> Write for Framed<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        if length > 0 {
            self.stream.write_all(&length.to_le_bytes())?;
            self.stream.write_all(bytes)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

impl<S: Read> Read for Framed<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread == Some(0) {
            let mut length = [0; 4];
            self.stream.read_exact(&mut length)?;
            self.unread = Some(u32::from_le_bytes(length)).filter(|length| *length > 0);
        }
        let Some(unread) = &mut self.unread else {
            return Ok(0);
        };
        let length = buffer.len().min(*unread as usize);
        self.stream.read_exact(&mut buffer[..length])?;
        *unread -= length as u32;
        Ok(length)
    }
}

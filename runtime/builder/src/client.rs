//! The client of a build: what the build asks it for, and what it reports to it.

use async_trait::async_trait;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use wsw_api::log::Stream;
use wsw_api::registry::RegistryAuth;

/// Event of a running build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// A step begins. Numbers start with 1 and are unique within the build.
    Started {
        step: u32,
        total: u32,
        /// Name of its stage; empty for a build with one stage.
        stage: String,
        /// Instruction as written: `RUN make`.
        text: String,
    },
    /// The step runs a process in this container.
    Container {
        step: u32,
        id: String,
    },
    Output {
        step: u32,
        stream: Stream,
        #[serde(serialize_with = "to_frame", deserialize_with = "from_frame")]
        bytes: Bytes,
    },
    Ended {
        step: u32,
        cached: bool,
        /// Digest that identifies the state after the step.
        state: String,
    },
    Warning(String),
}

fn to_frame<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

fn from_frame<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    serde_bytes::ByteBuf::deserialize(deserializer).map(|bytes| bytes.into_vec().into())
}

/// Person or program that started the build: source of secrets, credentials and SSH agents.
#[async_trait]
pub trait Client: Send + Sync {
    /// Content of a secret (`--secret id=…`); none if the client has none.
    async fn secret(&self, id: &str) -> Option<Bytes>;
    /// Credentials for a registry.
    async fn credentials(&self, registry: &str) -> Option<RegistryAuth>;
    /// Returns true if the client forwards an SSH agent with this id (`--ssh`).
    async fn has_ssh_agent(&self, _id: &str) -> bool {
        false
    }
    /// Connects a process with that agent until one of them closes the connection.
    async fn forward_ssh(&self, _id: &str, _process: UnixStream) {}
}

/// Queue for the events of a build. A full one slows the build down.
pub type ProgressSender = mpsc::Sender<Progress>;

//! `create`, and what `run` shares with it: the request from the flags, a missing image, the file with
//! the container's id.
//!
//! ```text
//! flags     the tables              checks    values while the command line is parsed
//! config    Config                  host      HostConfig
//! networks  --network and relatives ports     --publish, --expose
//! volumes   --volume, --tmpfs       devices   --device, --gpus      security  --security-opt
//! ```

pub mod checks;
mod config;
mod devices;
mod fields;
pub mod flags;
pub mod host;
mod id_file;
pub mod networks;
mod ports;
mod security;
mod send;
mod volumes;

use serde_json::{Value, json};

use crate::{Session, args::Matches, binary, client::Host, errors::Error, output};

pub use fields::Fields;
pub use send::{check_pull, send};

/// docker's exit code when a container could not be created.
pub const FAILED: u8 = 125;

/// A container to be created.
#[derive(Debug)]
pub struct Request {
    pub config: Fields,
    pub host: Fields,
    pub endpoints: Value,
}

impl Request {
    /// Converts the flags. The error texts are docker's, without the hint on `--help`.
    pub fn new(session: &Session, matches: &Matches) -> Result<Self, Error> {
        let command = matches.args.get(1..).unwrap_or_default();
        let ports = ports::ports(matches).map_err(Error::Plain)?;
        let volumes = volumes::volumes(matches.list("volume")).map_err(Error::Plain)?;
        let socket = match session.client.host() {
            Host::Unix(path) => path.to_str(),
            _ => None,
        };
        let mut host = host::host(matches, &volumes, socket).map_err(Error::Plain)?;
        let (mode, endpoints) = networks::endpoints(matches).map_err(Error::Plain)?;
        host.set("NetworkMode", mode);
        host.set("PortBindings", json!(ports.published));
        Ok(Self {
            config: config::config(matches, command, ports, volumes)?,
            host,
            endpoints,
        })
    }

    /// Body of `POST /containers/create`.
    pub fn body(self, image: &str) -> Value {
        let mut body = Value::from(self.config);
        body["Image"] = json!(image);
        body["HostConfig"] = self.host.into();
        body["NetworkingConfig"] = json!({"EndpointsConfig": self.endpoints});
        body
    }
}

/// Adds docker's hint on `--help` to an error, and an exit code.
pub fn with_help(code: u8, why: &impl std::fmt::Display, command: &str) -> Error {
    let binary = binary::name();
    Error::Status {
        code,
        text: format!("{binary}: {why}\n\nRun '{binary} {command} --help' for more information"),
    }
}

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    check_pull(&matches).map_err(|why| with_help(FAILED, &why, "create"))?;
    let request =
        Request::new(&session, &matches).map_err(|why| with_help(FAILED, &why, "create"))?;
    let id = send(&session, &matches, request).await?;
    output::line(&id)
}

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
pub mod flags;
pub mod host;
mod id_file;
pub mod networks;
mod ports;
mod security;
mod send;
#[cfg(test)]
mod tests;
mod volumes;

use wsw_engine_types::create::{Config, HostConfig};

use crate::{Session, args::Matches, binary, client::Host, errors::Error, output, request::set};

pub use send::{check_pull, send, send_image};

/// docker's exit code when a container could not be created.
pub const FAILED: u8 = 125;

/// Converts the flags to the body of `POST /containers/create`, without the image. Zero values are
/// omitted unless they have a meaning of their own. The error texts are docker's, without the hint on
/// `--help`.
pub fn request(daemon: &Host, matches: &Matches) -> Result<Config, Error> {
    let command = matches.args.get(1..).unwrap_or_default();
    let ports = ports::ports(matches).map_err(Error::Plain)?;
    let volumes = volumes::volumes(matches.list("volume")).map_err(Error::Plain)?;
    let socket = match daemon {
        Host::Unix(path) => path.to_str(),
        _ => None,
    };
    let host = host::host(matches, socket).map_err(Error::Plain)?;
    let (mode, networking) = networks::endpoints(matches).map_err(Error::Plain)?;
    Ok(Config {
        exposed: set(ports.exposed),
        volumes: set(volumes.anonymous),
        host: Some(HostConfig {
            binds: set(volumes.binds),
            mode: set(mode),
            port_bindings: set(ports.published),
            ..host
        }),
        networking: Some(networking),
        ..config::config(matches, command)?
    })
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
    let request = request(session.client.host(), &matches)
        .map_err(|why| with_help(FAILED, &why, "create"))?;
    let id = send(&session, &matches, request).await?;
    output::line(&id)
}

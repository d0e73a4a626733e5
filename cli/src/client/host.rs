//! Address of the daemon, as `-H` and the environment spell it.

use std::path::PathBuf;

use super::ssh::Ssh;
use crate::errors::Error;

/// docker's ports for an address without one: plain, and with TLS.
const TCP_PORT: u16 = 2375;
const TLS_PORT: u16 = 2376;

/// Address of the daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Host {
    Unix(PathBuf),
    Tcp(String),
    Ssh(Ssh),
}

impl Host {
    pub fn parse(text: &str, has_tls: bool) -> Result<Host, Error> {
        match text.split_once("://") {
            Some(("unix", path)) => Ok(Host::Unix(path.into())),
            Some(("ssh", destination)) => Ssh::parse(destination).map(Host::Ssh),
            Some(("tcp" | "http" | "https", address)) => {
                let address = address.trim_end_matches('/');
                let has_port = address
                    .rsplit_once(':')
                    .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
                let port = if has_tls { TLS_PORT } else { TCP_PORT };
                Ok(Host::Tcp(if has_port {
                    address.to_owned()
                } else {
                    format!("{address}:{port}")
                }))
            }
            Some((scheme, _)) => Err(Error::Plain(format!(
                "unable to resolve host {text:?}: the scheme {scheme:?} is not supported (use unix://, tcp:// or ssh://)"
            ))),
            None if text.starts_with('/') => Ok(Host::Unix(text.into())),
            None => Err(Error::Plain(format!(
                "unable to parse docker host `{text}`"
            ))),
        }
    }
}

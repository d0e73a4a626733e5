//! Connections to the daemon: a Unix socket, TCP with or without TLS, or `ssh`.

use http::Method;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};

use super::{
    Host, escape,
    tls::{Tls, TlsFiles},
};
use crate::{errors::Error, platform};

/// Stream in both directions. A shutdown closes one of them: the other side sees the end of the input.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Opens connections to one daemon.
pub struct Dialer {
    pub host: Host,
    /// Address as the user wrote it, for error texts.
    pub spelling: String,
    tls: Option<Tls>,
}

impl Dialer {
    pub fn new(spelling: String, files: Option<&TlsFiles>) -> Result<Self, Error> {
        let host = Host::parse(&spelling, files.is_some())?;
        let tls = match (&host, files) {
            (Host::Tcp(_), Some(files)) => Some(Tls::new(files)?),
            _ => None,
        };
        Ok(Self {
            host,
            spelling,
            tls,
        })
    }

    /// Connects for a request, which error texts name.
    pub async fn dial(&self, method: &Method, route: &str) -> Result<Box<dyn Connection>, Error> {
        let failed = |error: std::io::Error| self.unreachable(&error, method, route);
        match &self.host {
            Host::Unix(path) => Ok(Box::new(platform::connect(path).await.map_err(failed)?)),
            Host::Ssh(ssh) => Ok(Box::new(ssh.connect().map_err(failed)?)),
            Host::Tcp(address) => {
                let stream = TcpStream::connect(address).await.map_err(failed)?;
                match &self.tls {
                    None => Ok(Box::new(stream)),
                    Some(tls) => {
                        let secured = tls.connect(address, stream).await;
                        Ok(Box::new(secured.map_err(|error| self.insecure(&error))?))
                    }
                }
            }
        }
    }

    fn insecure(&self, error: &std::io::Error) -> Error {
        Error::Connect(format!(
            "error during connect: the daemon at {} has no TLS that this client accepts: {error}",
            self.spelling
        ))
    }

    fn unreachable(&self, error: &std::io::Error, method: &Method, route: &str) -> Error {
        if error.kind() == std::io::ErrorKind::PermissionDenied {
            let verb = match *method {
                Method::GET => "Get",
                Method::HEAD => "Head",
                Method::PUT => "Put",
                Method::DELETE => "Delete",
                _ => "Post",
            };
            let path = self.spelling.trim_start_matches("unix://");
            let url = format!("http://{}{route}", escape(path));
            return Error::Connect(format!(
                "permission denied while trying to connect to the wsw daemon socket at {}: {verb} {url:?}: dial unix {path}: connect: permission denied\n\
                 Members of the group \"wsw\" may use a socket that root's daemon made: sudo usermod -aG wsw $USER, then log in again.",
                self.spelling
            ));
        }
        // `wsw up` can only start a daemon of this machine.
        let advice = if matches!(self.host, Host::Unix(_)) {
            " \"wsw up\" starts one."
        } else {
            ""
        };
        Error::Connect(format!(
            "Cannot connect to the wsw daemon at {}. Is the wsw daemon running?{advice}",
            self.spelling
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;

    #[test]
    fn a_forbidden_socket_names_the_group() {
        let dialer = Dialer::new("unix:///run/wsw/wsw.sock".to_owned(), None).unwrap();
        let text = |kind: ErrorKind| {
            let error = dialer.unreachable(&kind.into(), &Method::GET, "/services");
            error.to_string()
        };
        let denied = text(ErrorKind::PermissionDenied);
        assert!(
            denied.starts_with("permission denied while trying to connect")
                && denied.contains("Members of the group \"wsw\""),
            "{denied}"
        );
        let missing = text(ErrorKind::NotFound);
        assert!(missing.ends_with("\"wsw up\" starts one."), "{missing}");
    }
}

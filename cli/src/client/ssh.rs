//! `ssh://[user@]host[:port][/path/to.sock]`: the program `ssh` connects to a daemon of another
//! machine, where `system dial-stdio` joins it to the socket.

use std::{
    io,
    pin::Pin,
    process::Stdio,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    process::{Child, ChildStdin, ChildStdout, Command},
};

use crate::errors::Error;

/// Address of a daemon that `ssh` reaches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ssh {
    user: Option<String>,
    host: String,
    port: Option<u16>,
    socket: Option<String>,
    /// Commands run as root, by `sudo` for any other user.
    as_root: bool,
}

impl Ssh {
    /// Parses an address without its scheme.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let invalid = |why: &str| Error::Plain(format!("invalid SSH URL ssh://{text}: {why}"));
        let (authority, path) = text.split_once('/').unwrap_or((text, ""));
        let (user, authority) = match authority.rsplit_once('@') {
            Some((user, _)) if user.contains(':') => {
                return Err(invalid("plain-text password is not supported"));
            }
            Some((user, authority)) => (Some(user.to_owned()), authority),
            None => (None, authority),
        };
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
                let port = port.parse().map_err(|_| invalid("the port is no number"))?;
                (host, Some(port))
            }
            _ => (authority, None),
        };
        let host = host.trim_matches(['[', ']']);
        // A hyphen would make it an option of ssh.
        if host.is_empty() || host.starts_with('-') {
            return Err(invalid("no host specified"));
        }
        Ok(Self {
            user,
            host: host.to_owned(),
            port,
            socket: (!path.is_empty()).then(|| format!("/{path}")),
            as_root: false,
        })
    }

    pub fn into_root(self) -> Self {
        Self {
            as_root: true,
            ..self
        }
    }

    /// Returns the `ssh` that runs a shell script with these arguments.
    pub fn script(&self, script: &str, arguments: &[&str]) -> Command {
        let words = ["sh", "-c", script, "wsw"]
            .into_iter()
            .chain(arguments.iter().copied());
        let mut line = words.map(quoted).collect::<Vec<_>>().join(" ");
        if self.as_root {
            line = format!(r#"exec $(test "$(id -u)" = 0 || echo sudo -n) {line}"#);
        }
        self.command(line)
    }

    fn command(&self, line: String) -> Command {
        let mut command = Command::new("ssh");
        // The terminal sends Ctrl-C to ssh too, while it is meant for a container.
        if crate::platform::forwards_signals() {
            command = Command::new("sh");
            command.args(["-c", r#"trap '' INT QUIT; exec ssh "$@""#, "sh"]);
        }
        command.args(self.arguments()).arg(line);
        command
    }

    /// Arguments of `ssh` before the command.
    fn arguments(&self) -> Vec<String> {
        let mut arguments = vec!["-o".to_owned(), "ConnectTimeout=30".into(), "-T".into()];
        if let Some(user) = &self.user {
            arguments.extend(["-l".to_owned(), user.clone()]);
        }
        if let Some(port) = self.port {
            arguments.extend(["-p".to_owned(), port.to_string()]);
        }
        arguments.extend(["--".to_owned(), self.host.clone()]);
        arguments
    }

    fn dial_line(&self) -> String {
        let host = |path| format!("-H {} ", quoted(&format!("unix://{path}")));
        let socket = self.socket.as_ref().map(host).unwrap_or_default();
        let dial = format!("{socket}system dial-stdio");
        format!(
            "if command -v wsw >/dev/null 2>&1; then exec wsw {dial}; else exec docker {dial}; fi"
        )
    }

    pub fn connect(&self) -> io::Result<Stream> {
        let mut command = match self.as_root {
            true => self.script(&self.dial_line(), &[]),
            false => self.command(self.dial_line()),
        };
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Stream {
            input: child.stdin.take(),
            output,
            _child: child,
        })
    }
}

/// Makes one word of a shell's command line of any text.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''"))
}

/// Streams of the program. Its input is closed by a shutdown, which the other side sees as the end.
pub struct Stream {
    input: Option<ChildStdin>,
    output: ChildStdout,
    _child: Child,
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.output).poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.input {
            Some(input) => Pin::new(input).poll_write(context, bytes),
            None => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.input {
            Some(input) => Pin::new(input).poll_flush(context),
            None => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.input = None;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses_like_docker() {
        let ssh = Ssh::parse("me@host.test:2222/run/x.sock").unwrap();
        let arguments = ssh.arguments();
        assert_eq!(
            arguments[3..9],
            ["-l", "me", "-p", "2222", "--", "host.test"]
        );
        assert!(
            ssh.dial_line()
                .contains("exec wsw -H 'unix:///run/x.sock' system dial-stdio")
        );
        for text in ["", "me:secret@host", "-oProxyCommand=x", "host:x"] {
            assert!(Ssh::parse(text).is_err(), "{text}");
        }
    }
}

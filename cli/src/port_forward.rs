//! `port-forward`: local ports that lead to a task of a service, through the connection to the daemon.
//!
//! Invariant: connections go to one task as long as it takes them, and then to another one.

use std::{
    cell::RefCell,
    net::{IpAddr, SocketAddr},
    num::NonZeroU16,
};

use futures_util::{StreamExt, future::try_join_all, stream};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use wsw_api::worker_only::Part;

use crate::{
    Session,
    args::{Arity, Command, Flag, Matches, common::go},
    errors::Error,
    output,
    service::running,
};

/// Open connections of one port; further ones wait in its backlog.
const AT_ONCE: usize = 256;

pub const PORT_FORWARD: Command = Command::leaf(
    "port-forward",
    "[OPTIONS] SERVICE [LOCAL:]PORT [[LOCAL:]PORT...]",
    "Forward local ports to a task of a service",
    Arity::AtLeast(2),
    go!(run),
)
.flags(&[&[Flag::string("address", "Local address to listen on").default("127.0.0.1")]])
.details("The port need not be published. LOCAL is the same port by default, and 0 chooses a free one.\nSERVICE.SLOT chooses a task. Ctrl-C ends it.")
.needs(Part::Manager);

/// Parses `[LOCAL:]PORT`.
fn ports(text: &str) -> Result<(u16, NonZeroU16), Error> {
    let (local, remote) = text.split_once(':').unwrap_or((text, text));
    let local = if local.is_empty() { "0" } else { local };
    let both = local.parse().ok().zip(remote.parse().ok());
    both.ok_or_else(|| {
        Error::Plain(format!(
            "invalid ports {text:?}: use LOCAL:PORT with TCP ports, such as 15432:5432"
        ))
    })
}

struct Target<'a> {
    session: &'a Session,
    service: &'a str,
    container: RefCell<String>,
}

impl Target<'_> {
    async fn choose(&self) -> Result<(), Error> {
        let first = running::tasks(self.session, self.service)
            .await?
            .swap_remove(0);
        self.container.replace(first.container);
        Ok(())
    }

    async fn connect(&self, port: NonZeroU16) -> Result<Upgraded, Error> {
        let path = format!("/wsw/containers/{}/connect", self.container.borrow());
        self.session
            .client
            .hijack(&path, &[("port", port.to_string())], None)
            .await
    }

    async fn forward(&self, mut client: TcpStream, port: NonZeroU16) -> Result<(), Error> {
        let task = match self.connect(port).await {
            Ok(task) => task,
            Err(_) => {
                self.choose().await?;
                self.connect(port).await?
            }
        };
        client.set_nodelay(true)?;
        // An error of either side closes both.
        let _ = tokio::io::copy_bidirectional(&mut client, &mut TokioIo::new(task)).await;
        Ok(())
    }

    async fn serve(&self, listener: TcpListener, port: NonZeroU16) {
        let clients = stream::poll_fn(|context| listener.poll_accept(context).map(Some));
        let each = |accepted: std::io::Result<_>| async move {
            let forwarded = async {
                self.forward(accepted.map(|(client, _)| client)?, port)
                    .await
            };
            if let Err(error) = Box::pin(forwarded).await {
                output::warn(&format!("A connection to {} failed: {error}", self.service));
            }
        };
        clients.for_each_concurrent(AT_ONCE, each).await;
    }
}

async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let text = matches.text_or("address", "127.0.0.1");
    let address: IpAddr = text
        .parse()
        .map_err(|_| Error::Plain(format!("--address: {text:?} is not an IP address")))?;
    let pairs: Vec<_> = matches.args[1..]
        .iter()
        .map(|text| ports(text))
        .collect::<Result<_, _>>()?;
    let target = Target {
        session: &session,
        service: &matches.args[0],
        container: RefCell::default(),
    };
    target.choose().await?;
    let target = &target;
    let servers = pairs.into_iter().map(|(local, port)| async move {
        let local = SocketAddr::new(address, local);
        let listener = TcpListener::bind(local).await;
        let listener =
            listener.map_err(|error| Error::Plain(format!("cannot listen on {local}: {error}")))?;
        output::line(&format!(
            "Forwarding {} to {}:{port}",
            listener.local_addr()?,
            target.service
        ))?;
        target.serve(listener, port).await;
        Ok::<_, Error>(())
    });
    try_join_all(servers).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_pairs_of_ports() {
        let read = |text| ports(text).ok().map(|(local, port)| (local, port.get()));
        assert_eq!(
            ["80", "8080:80", ":80"].map(read),
            [80, 8080, 0].map(|it| Some((it, 80)))
        );
        assert_eq!(
            ["", "80:0", "1:2:3", "53/udp", "65536"].map(read),
            [None; 5]
        );
    }
}

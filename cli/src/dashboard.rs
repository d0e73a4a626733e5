//! `dashboard`: serves the page with the swarm's picture from this machine.
//!
//! The daemon may be on another one: the page's requests use the client's own connection to it (`-H`,
//! TLS, ssh).

use std::{io, sync::Arc};

use futures_util::future::BoxFuture;
use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot},
};
use wsw_dashboard::{Access, Certificate, Connection, Dial, Listener};

use crate::{
    Session,
    args::{Flag, Matches},
    errors::Error,
    output,
};

/// Loopback, with a free port.
const DEFAULT_ADDRESS: &str = "127.0.0.1:0";
/// Requests that wait for a connection to the daemon. More of them wait in the browser.
const WAITING: usize = 16;

pub const FLAGS: &[Flag] = &[Flag::string(
    "addr",
    "Address to serve the page on: PORT for this machine alone, or IP:PORT (default a free port)",
)];

/// Help text below the options.
pub const DETAILS: &str = "\
Prints a link that logs a browser in, and serves the page until Ctrl-C. The page shows problems,
services, nodes, usage and logs. It scales, restarts and rolls back services, and drains nodes. Who has
the link can do the same; a second link is for looking only.
\"wsw daemon --dashboard-addr\" serves the page as long as the daemon runs.";

/// Connection to the daemon, or the reason why there is none.
type DialResult = io::Result<Box<dyn Connection>>;
type Reply = oneshot::Sender<DialResult>;

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let address = wsw_dashboard::parse_address(matches.text_or("addr", DEFAULT_ADDRESS))
        .map_err(|why| Error::Plain(format!("--addr: {why}")))?;
    // Errors of the connection are shown here instead of in the browser.
    session.client.ping().await?;
    let listener = TcpListener::bind(address)
        .await
        .map_err(|error| Error::Plain(format!("--addr {address}: cannot listen there: {error}")))?;
    let address = listener.local_addr()?;
    let token = wsw_dashboard::new_token();
    let access = Access::new(&token, address);
    let listener = Listener::new(listener, || {
        let certificate = Certificate::read(&Certificate::generate(address)?)?;
        output::warn(&format!(
            "The browser will not know the certificate. Its SHA-256 fingerprint is {}",
            certificate.fingerprint
        ));
        Ok::<_, Error>(certificate.acceptor)
    })?;
    let (requests, mut waiting) = mpsc::channel::<Reply>(WAITING);
    let _server = tokio::spawn(wsw_dashboard::serve(listener, access, dialer(requests)));
    output::line(&wsw_dashboard::link(address, &token))?;
    output::warn("Open this link in a browser. Ctrl-C ends the dashboard.");
    let read_only = wsw_dashboard::link(address, &wsw_dashboard::read_only_token(&token));
    output::warn(&format!("For others, who may only look: {read_only}"));
    while let Some(reply) = waiting.recv().await {
        let dialed = match session.client.dial().await {
            Ok(stream) => Ok(Box::new(stream) as Box<dyn Connection>),
            Err(error) => Err(io::Error::other(error.to_string())),
        };
        // Fails when the browser has given up.
        let _ = reply.send(dialed);
    }
    Ok(())
}

/// Returns a function that asks [`run`] for connections: the client stays on its own thread.
fn dialer(requests: mpsc::Sender<Reply>) -> Dial {
    Arc::new(move || -> BoxFuture<'static, DialResult> {
        let requests = requests.clone();
        Box::pin(async move {
            let (reply, answer) = oneshot::channel();
            let stopped = || io::Error::other("the dashboard has ended");
            requests.send(reply).await.map_err(|_| stopped())?;
            answer.await.map_err(|_| stopped())?
        })
    })
}

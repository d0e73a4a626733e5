//! Quiet connections: only one side sends keep-alive packets, and both find the path's packet size.

use crate::fixture::{Authority, List, MANAGER, WORKER, addr, soon};
use async_trait::async_trait;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;
use wsw_net::{Connection, Endpoint, ExpectedPeer, Handler, Handlers, Protocol};

/// Largest datagram of the path: less than the first larger size that is tried.
const NARROW: usize = 1_300;
/// Size that is found only after larger ones were lost several times.
const FOUND: u16 = 1_280;

/// Hands out accepted connections, and keeps them open.
struct Acceptor(mpsc::UnboundedSender<Connection>);

#[async_trait]
impl Handler for Acceptor {
    async fn serve(&self, connection: Connection) {
        self.0.send(connection.clone()).unwrap();
        connection.closed().await;
    }
}

/// Forwards datagrams of one client, except larger ones. Returns the address for the client.
async fn narrow_path(server: SocketAddr) -> SocketAddr {
    let front = UdpSocket::bind(addr()).await.unwrap();
    let back = UdpSocket::bind(addr()).await.unwrap();
    back.connect(server).await.unwrap();
    let at = front.local_addr().unwrap();
    tokio::spawn(async move {
        let (mut up, mut down) = (vec![0; 65_535], vec![0; 65_535]);
        let mut client = None;
        loop {
            tokio::select! {
                Ok((length, from)) = front.recv_from(&mut up) => {
                    client = Some(from);
                    if length <= NARROW {
                        let _ = back.send(&up[..length]).await;
                    }
                }
                Ok(length) = back.recv(&mut down) => if let Some(client) = client.filter(|_| length <= NARROW) {
                    let _ = front.send_to(&down[..length], client).await;
                },
            }
        }
    });
    at
}

#[tokio::test(flavor = "multi_thread")]
async fn finds_the_packet_size_of_quiet_paths() {
    let authority = Authority::new(1);
    let (sender, mut accepted) = mpsc::unbounded_channel();
    let handler: Arc<dyn Handler> = Arc::new(Acceptor(sender));
    let handlers: Handlers = [(Protocol::Frames, handler)].into();
    let gate = Arc::new(List::default());
    let server = Endpoint::listen(addr(), authority.issue(1, &MANAGER), handlers, gate).unwrap();
    let path = narrow_path(server.addr().unwrap()).await;
    let dialler = Endpoint::dialler(addr(), authority.issue(2, &WORKER)).unwrap();
    let dial = dialler.dial(path, ExpectedPeer::Manager, Protocol::Frames);
    let near = soon("a dial", dial).await.unwrap();
    let far = soon("the other side", accepted.recv()).await.unwrap();
    for (side, connection) in [("dialling", &near), ("accepting", &far)] {
        let found = async {
            while connection.max_datagram() <= FOUND {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        soon(side, found).await;
        assert!(usize::from(connection.max_datagram()) <= NARROW);
    }
}

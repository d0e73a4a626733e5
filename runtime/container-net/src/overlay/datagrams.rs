//! Datagrams to the virtual IP of a service that sleeps.
//!
//! ```text
//! client ──► VIP without a task ──► socket ──► queue ── a task serves ──► VIP ──► task
//! ```
//! Owns: the sockets to which the rules lead such datagrams, and a queue for each VIP.
//! Invariants: queued datagrams are sent to the VIP again, from the client's address and port, once the
//! kernel leads it to a task. Before that the kernel tracks none of them, so that all of a flow go to
//! the same task, and the later ones without this process.
//! Never: sees an answer.

use super::router::Router;
use super::streams;
use crate::kernel::namespace as namespaces;
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, SockaddrIn, SockaddrIn6, SockaddrStorage, recvmsg,
};
use rustix::net::SocketType;
use std::collections::BTreeMap;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket as StdSocket};
use std::os::fd::{AsFd, AsRawFd};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::overlay::{Owner, Table};
use wsw_archive::files;

/// Datagrams that wait for one service: the first ones of some clients.
const MAX_QUEUE: usize = 64;
/// Bytes that wait on the node.
const MAX_QUEUED_BYTES: usize = 4 << 20;
/// Time for a service to wake: clients of UDP repeat their datagrams for some seconds.
const WAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a datagram.
const MAX_DATAGRAM: usize = 65_535;
/// Pause after an error of a socket.
const ERROR_DELAY: Duration = Duration::from_millis(100);

/// Datagram with its share of the node's limit.
type QueuedDatagram = (Datagram, OwnedSemaphorePermit);

pub(super) struct Datagram {
    pub client: SocketAddr,
    pub target: SocketAddr,
    pub bytes: Vec<u8>,
}

impl Datagram {
    /// Receives a datagram; none if its addresses are unknown.
    pub(super) fn receive(socket: &impl AsRawFd) -> io::Result<Option<Self>> {
        let mut bytes = vec![0; MAX_DATAGRAM];
        let mut control = nix::cmsg_space!(libc::sockaddr_in6);
        let (client, target, length) = {
            let mut parts = [IoSliceMut::new(&mut bytes)];
            let message = recvmsg::<SockaddrStorage>(
                socket.as_raw_fd(),
                &mut parts,
                Some(&mut control),
                MsgFlags::empty(),
            )?;
            let target: Option<SocketAddr> = message.cmsgs()?.find_map(|part| match part {
                ControlMessageOwned::Ipv4OrigDstAddr(four) => Some(SockaddrIn::from(four).into()),
                ControlMessageOwned::Ipv6OrigDstAddr(six) => Some(SockaddrIn6::from(six).into()),
                _ => None,
            });
            let client: Option<SocketAddr> = message.address.and_then(|address| {
                let four = address.as_sockaddr_in().map(|four| (*four).into());
                four.or_else(|| address.as_sockaddr_in6().map(|six| (*six).into()))
            });
            (client, target, message.bytes)
        };
        bytes.truncate(length);
        bytes.shrink_to_fit();
        Ok(client.zip(target).map(|(client, target)| Self {
            client,
            target,
            bytes,
        }))
    }

    /// Sends it again, as if it came from the client. Runs in the router namespace.
    pub(super) fn send(&self) -> io::Result<()> {
        let socket = streams::transparent(SocketType::DGRAM, self.client)?;
        let socket = StdSocket::from(socket);
        socket.send_to(&self.bytes, self.target).map(drop)
    }
}

/// Receives in the router namespace until the handles are dropped.
pub(super) async fn serve(
    namespace: &Path,
    router: Weak<Router>,
) -> io::Result<Vec<AbortOnDropHandle<()>>> {
    let namespace = namespace.to_owned();
    let opened = tokio::task::spawn_blocking(move || namespaces::enter(&namespace, sockets));
    let room = Arc::new(Semaphore::new(MAX_QUEUED_BYTES));
    let mut served = Vec::new();
    for socket in opened.await.map_err(io::Error::other)?? {
        let queueing = queue(UdpSocket::from_std(socket)?, router.clone(), room.clone());
        served.push(AbortOnDropHandle::new(tokio::spawn(queueing)));
    }
    Ok(served)
}

/// Opens the sockets in the calling thread's namespace.
pub(super) fn sockets() -> io::Result<Vec<StdSocket>> {
    let four = socket(Ipv4Addr::LOCALHOST.into())?;
    // Nodes without IPv6 have no such datagrams.
    let six = socket(Ipv6Addr::LOCALHOST.into()).ok();
    Ok(std::iter::once(four).chain(six).collect())
}

fn socket(address: IpAddr) -> io::Result<StdSocket> {
    let (level, option) = match address {
        IpAddr::V4(_) => (libc::SOL_IP, libc::IP_RECVORIGDSTADDR),
        IpAddr::V6(_) => (libc::SOL_IPV6, libc::IPV6_RECVORIGDSTADDR),
    };
    let address = SocketAddr::new(address, streams::PORT);
    let socket = streams::transparent(SocketType::DGRAM, address)?;
    crate::kernel::socket_option(socket.as_fd(), level, option, &1_i32)?;
    Ok(socket.into())
}

/// Queues datagrams by VIP. Those beyond the limits are dropped, as by a full queue in the network.
async fn queue(socket: UdpSocket, router: Weak<Router>, room: Arc<Semaphore>) {
    let mut queues = BTreeMap::<IpAddr, mpsc::Sender<QueuedDatagram>>::new();
    loop {
        let received = socket.async_io(Interest::READABLE, || Datagram::receive(&socket));
        let datagram = match received.await {
            Ok(Some(datagram)) => datagram,
            Ok(None) => continue,
            Err(error) => {
                tracing::warn!(%error, "cannot receive datagrams for services that sleep");
                tokio::time::sleep(ERROR_DELAY).await;
                continue;
            }
        };
        let length = u32::try_from(datagram.bytes.len()).unwrap_or(u32::MAX);
        let Ok(permit) = room.clone().try_acquire_many_owned(length) else {
            continue;
        };
        let vip = datagram.target.ip();
        let open = queues.get(&vip).filter(|queue| !queue.is_closed()).cloned();
        let queue = open.unwrap_or_else(|| {
            let (queue, datagrams) = mpsc::channel(MAX_QUEUE);
            tokio::spawn(deliver(router.clone(), vip, datagrams));
            queues.retain(|_, queue| !queue.is_closed());
            queues.insert(vip, queue.clone());
            queue
        });
        let _ = queue.try_send((datagram, permit));
    }
}

/// Wakes the service, and sends the datagrams that were queued until a task serves.
async fn deliver(router: Weak<Router>, vip: IpAddr, mut queue: mpsc::Receiver<QueuedDatagram>) {
    let Some(router) = router.upgrade() else {
        return;
    };
    let Some(dialer) = router.lock().dialer.clone() else {
        return;
    };
    let waking = async { dialer.wake(vip).await && leads_to_task(&router, vip).await };
    if !timeout(WAKE_TIMEOUT, waking).await.unwrap_or(false) {
        tracing::debug!(%vip, "no task takes the datagrams to a virtual IP");
        return;
    }
    queue.close();
    let mut datagrams = Vec::new();
    while let Some(queued) = queue.recv().await {
        datagrams.push(queued);
    }
    let namespace = router.namespace.clone();
    let send = move || -> io::Result<()> {
        for (datagram, _) in &datagrams {
            if let Err(error) = datagram.send() {
                tracing::debug!(client = %datagram.client, %error, "cannot deliver a datagram");
            }
        }
        Ok(())
    };
    let sent = files::blocking(move || namespaces::enter(&namespace, send)).await;
    if let Ok(Err(error)) = sent {
        tracing::debug!(%vip, %error, "cannot deliver datagrams");
    }
}

/// Waits until the kernel's rules lead the VIP to a task.
async fn leads_to_task(router: &Router, vip: IpAddr) -> bool {
    let mut applied = router.applied.subscribe();
    loop {
        let wanted = {
            let state = router.lock();
            has_task(&state.table, vip).then_some(state.version)
        };
        if let Some(wanted) = wanted {
            return applied.wait_for(|version| *version >= wanted).await.is_ok();
        }
        if applied.changed().await.is_err() {
            return false;
        }
    }
}

fn has_task(table: &Table, vip: IpAddr) -> bool {
    let Some(Owner::Vip(row)) = table.owner(vip) else {
        return false;
    };
    let mut tasks = table.backends(row.network, row.service);
    tasks.next().is_some()
}

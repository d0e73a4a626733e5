//! Connections that a guest's own socket opens to the task's overlay networks, or to the task itself
//! (`loopback`).
//!
//! ```text
//! start-connect    to an address in the networks: the socket connects to a loopback listener (`overlay`)
//! finish-connect   hands the other end to the daemon, and returns once the target has it
//! remote-address   the address that the guest asked for
//! ```
//! Owns: the three functions above. All other connections are wasmtime-wasi's.
//! Invariant: a refused connection never becomes usable, although the loopback connection exists.

use super::{interface, settle};
use crate::{
    guest::ComponentGuest,
    net::overlay::{Dial, OutgoingConnection},
};
use std::{io, net::SocketAddr};
use wasmtime::{
    StoreContextMut,
    component::{Linker, Resource},
};
use wasmtime_wasi::{
    WasiView,
    p2::{
        DynInputStream, DynOutputStream, Network, Pollable, SocketResult, TcpSocket,
        bindings::sockets::{
            network::{ErrorCode, IpSocketAddress},
            tcp::HostTcpSocket,
        },
    },
    sockets::WasiSocketsView,
};

type Streams = (Resource<DynInputStream>, Resource<DynOutputStream>);

fn code(error: &io::Error) -> ErrorCode {
    match error.kind() {
        io::ErrorKind::TimedOut => ErrorCode::Timeout,
        io::ErrorKind::ConnectionRefused => ErrorCode::ConnectionRefused,
        // The listener was not created: the task or the machine has no socket left.
        _ => ErrorCode::NewSocketLimit,
    }
}

impl ComponentGuest {
    async fn start_connect(
        &mut self,
        this: Resource<TcpSocket>,
        network: Resource<Network>,
        remote: IpSocketAddress,
    ) -> SocketResult<()> {
        let (number, target) = (this.rep(), SocketAddr::from(remote));
        let is_first = self.open.outgoing(number).is_none();
        if let Some(real) = self.net.own_port(target) {
            let same = || Resource::<TcpSocket>::new_borrow(number);
            // The listening socket has to know the client's address before the connection arrives.
            if HostTcpSocket::local_address(&mut self.sockets(), same()).is_err() {
                let (network, any) = (
                    Resource::new_borrow(network.rep()),
                    SocketAddr::new(real.ip(), 0),
                );
                HostTcpSocket::start_bind(&mut self.sockets(), same(), network, any.into()).await?;
                HostTcpSocket::finish_bind(&mut self.sockets(), same())?;
            }
            let client = HostTcpSocket::local_address(&mut self.sockets(), same())?;
            self.net.expect_own(client.into());
            HostTcpSocket::start_connect(&mut self.sockets(), this, network, real.into())?;
            self.open
                .set_outgoing(number, OutgoingConnection::Connected(target));
            return Ok(());
        }
        // wasmtime-wasi reports a port of zero and a second attempt.
        if target.port() == 0 || !is_first || !self.net.is_in_networks(target.ip()) {
            return HostTcpSocket::start_connect(&mut self.sockets(), this, network, target.into());
        }
        let dial = Dial::new(self.net.clone(), target)
            .await
            .map_err(|error| code(&error))?;
        let address = dial.address.into();
        HostTcpSocket::start_connect(&mut self.sockets(), this, network, address)?;
        self.open
            .set_outgoing(number, OutgoingConnection::Connecting(dial));
        Ok(())
    }

    async fn finish_connect(&mut self, this: Resource<TcpSocket>) -> SocketResult<Streams> {
        let number = this.rep();
        match self.open.take_dial(number) {
            Some(dial) => {
                let same = Resource::<TcpSocket>::new_borrow(number);
                self.ctx().table.get_mut(&same)?.ready().await;
                // Without an address the loopback connection failed: the call below reports it.
                if let Ok(own) = HostTcpSocket::local_address(&mut self.sockets(), same) {
                    let target = dial.target;
                    dial.deliver(own.into())
                        .await
                        .map_err(|error| code(&error))?;
                    self.open
                        .set_outgoing(number, OutgoingConnection::Connected(target));
                }
            }
            None if matches!(self.open.outgoing(number), Some(OutgoingConnection::Failed)) => {
                return Err(ErrorCode::NotInProgress.into());
            }
            None => {}
        }
        HostTcpSocket::finish_connect(&mut self.sockets(), this)
    }

    fn tcp_remote(&mut self, this: Resource<TcpSocket>) -> SocketResult<IpSocketAddress> {
        match self.open.outgoing(this.rep()) {
            Some(OutgoingConnection::Connected(target)) => Ok((*target).into()),
            Some(_) => Err(ErrorCode::InvalidState.into()),
            None => HostTcpSocket::remote_address(&mut self.sockets(), this),
        }
    }
}

type Store<'a> = StoreContextMut<'a, ComponentGuest>;

/// Replaces the functions in a linker that contains wasmtime-wasi's.
pub(super) fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    let mut tcp = linker.instance(&interface("tcp"))?;
    tcp.func_wrap_async(
        "[method]tcp-socket.start-connect",
        |mut store: Store<'_>, (this, network, remote)| {
            Box::new(
                async move { settle(store.data_mut().start_connect(this, network, remote).await) },
            )
        },
    )?;
    tcp.func_wrap_async(
        "[method]tcp-socket.finish-connect",
        |mut store: Store<'_>, (this,)| {
            Box::new(async move { settle(store.data_mut().finish_connect(this).await) })
        },
    )?;
    tcp.func_wrap(
        "[method]tcp-socket.remote-address",
        |mut store: Store<'_>, (this,)| settle(store.data_mut().tcp_remote(this)),
    )
}

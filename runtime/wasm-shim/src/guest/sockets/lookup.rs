//! `wasi:sockets/ip-name-lookup`: resolves only DNS names that the task's list allows, and remembers
//! the addresses.
//!
//! Owns: the whole interface, with its own resource type.
//! Never: decides whether a name is allowed; [`crate::net::TaskNet::lookup`] does.

use super::{interface, settle};
use crate::{guest::ComponentGuest, net::LookupError};
use std::{net::IpAddr, vec};
use tokio::sync::oneshot;
use wasmtime::{
    StoreContextMut,
    component::{Linker, Resource, ResourceType},
};
use wasmtime_wasi::{
    WasiView,
    p2::{
        Network, Pollable, SocketResult,
        bindings::sockets::network::{ErrorCode, IpAddress},
        subscribe,
    },
};

type LookupResult = Result<vec::IntoIter<IpAddr>, ErrorCode>;

/// Running look-up, or its result.
enum Lookup {
    Running(oneshot::Receiver<LookupResult>),
    Done(LookupResult),
}

impl Lookup {
    fn next(&mut self) -> Result<Option<IpAddr>, ErrorCode> {
        if let Self::Running(answer) = self {
            match answer.try_recv() {
                Ok(found) => *self = Self::Done(found),
                Err(oneshot::error::TryRecvError::Empty) => return Err(ErrorCode::WouldBlock),
                Err(oneshot::error::TryRecvError::Closed) => {
                    *self = Self::Done(Err(ErrorCode::TemporaryResolverFailure))
                }
            }
        }
        match self {
            Self::Done(Ok(found)) => Ok(found.next()),
            Self::Done(Err(code)) => Err(*code),
            Self::Running(_) => Err(ErrorCode::WouldBlock),
        }
    }
}

#[async_trait::async_trait]
impl Pollable for Lookup {
    async fn ready(&mut self) {
        if let Self::Running(answer) = self {
            let found = answer
                .await
                .unwrap_or(Err(ErrorCode::TemporaryResolverFailure));
            *self = Self::Done(found);
        }
    }
}

fn code(error: &LookupError) -> ErrorCode {
    match error {
        LookupError::Denied => ErrorCode::AccessDenied,
        LookupError::Invalid => ErrorCode::InvalidArgument,
        LookupError::Busy | LookupError::Late => ErrorCode::TemporaryResolverFailure,
        LookupError::Failed(_) => ErrorCode::NameUnresolvable,
    }
}

impl ComponentGuest {
    fn resolve(
        &mut self,
        network: &Resource<Network>,
        name: String,
    ) -> SocketResult<Resource<Lookup>> {
        self.ctx().table.get(network)?;
        let (send, answer) = oneshot::channel();
        let net = self.net.clone();
        let look_up = async move {
            let found = net.lookup(&name).await;
            // The guest may have exited meanwhile.
            let _ = send.send(found.map(Vec::into_iter).map_err(|error| code(&error)));
        };
        // Most results are available at once: an address, a refusal, or a name resolved a moment
        // ago.
        let mut lookup = Lookup::Running(answer);
        let mut look_up = Box::pin(look_up);
        if futures_util::FutureExt::now_or_never(&mut look_up).is_none() {
            tokio::spawn(look_up);
        } else if let Lookup::Running(answer) = &mut lookup
            && let Ok(found) = answer.try_recv()
        {
            let found = found?;
            lookup = Lookup::Done(Ok(found));
        }
        Ok(self.ctx().table.push(lookup)?)
    }
}

type Store<'a> = StoreContextMut<'a, ComponentGuest>;

/// Replaces wasmtime-wasi's interface.
pub(super) fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    let mut lookup = linker.instance(&interface("ip-name-lookup"))?;
    lookup.resource(
        "resolve-address-stream",
        ResourceType::host::<Lookup>(),
        |mut store, number| {
            store
                .data_mut()
                .ctx()
                .table
                .delete(Resource::<Lookup>::new_own(number))?;
            Ok(())
        },
    )?;
    lookup.func_wrap(
        "resolve-addresses",
        |mut store: Store<'_>, (network, name): (Resource<Network>, String)| {
            settle(store.data_mut().resolve(&network, name))
        },
    )?;
    lookup.func_wrap(
        "[method]resolve-address-stream.resolve-next-address",
        |mut store: Store<'_>, (this,): (Resource<Lookup>,)| {
            let next = store.data_mut().ctx().table.get_mut(&this)?.next();
            settle(
                next.map(|found| found.map(IpAddress::from))
                    .map_err(Into::into),
            )
        },
    )?;
    lookup.func_wrap(
        "[method]resolve-address-stream.subscribe",
        |mut store: Store<'_>, (this,): (Resource<Lookup>,)| {
            Ok((subscribe(store.data_mut().ctx().table, this)?,))
        },
    )
}

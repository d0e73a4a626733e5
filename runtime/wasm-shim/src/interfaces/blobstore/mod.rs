//! `wasi:blobstore`, on files in the task's volume.
//!
//! Invariants: a task without a volume gets an error, and its log names the label. Calls count as the
//! task's file calls.

mod files;
mod values;

use super::define::{Interface, get, push};
use crate::{guest::ComponentGuest, limits::Limiter, task::Task};
use files::{Blobs, created_at, exists, file_name};
use futures_util::TryFutureExt;
use std::{future::ready, io, sync::Arc};
use values::{Incoming, Outgoing};
use wasmtime::component::{ComponentType, Lift, Linker, Lower, Resource};
use wasmtime_wasi::{
    WasiView,
    p2::{DynInputStream, DynOutputStream},
};
use wsw_api::labels::BLOBSTORE;

#[derive(ComponentType, Lower)]
#[component(record)]
struct ContainerInfo {
    name: String,
    #[component(name = "created-at")]
    created_at: u64,
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct ObjectInfo {
    name: String,
    container: String,
    #[component(name = "created-at")]
    created_at: u64,
    size: u64,
}

#[derive(ComponentType, Lift)]
#[component(record)]
struct ObjectId {
    container: String,
    object: String,
}

/// The volume of a task.
#[derive(Clone)]
struct Volume {
    task: Arc<Task>,
}

impl Volume {
    fn of(guest: &ComponentGuest) -> Self {
        let task = guest.task.clone();
        Self { task }
    }

    /// Makes a blocking call.
    async fn call<T: Send + 'static>(
        self,
        call: impl FnOnce(&Blobs) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let Some(path) = self.task.spec.blobstore.clone() else {
            super::refused(&self.task, "wasi:blobstore", "a volume", BLOBSTORE);
            return Err(io::ErrorKind::PermissionDenied.into());
        };
        self.task
            .files
            .run(move || call(&Blobs::open(&path)?))
            .await?
    }
}

/// Begins a function that is one blocking call.
fn call<T: Send + 'static, F: FnOnce(&Blobs) -> io::Result<T> + Send + 'static>(
    guest: &ComponentGuest,
    call: F,
) -> wasmtime::Result<impl Future<Output = Result<T, String>> + use<T, F>> {
    Ok(Volume::of(guest).call(call).map_err(text))
}

fn text(error: io::Error) -> String {
    error.to_string()
}

#[derive(Clone)]
struct Container(String);

type Handle = Resource<Container>;

/// Names of objects that the guest has not read yet. They count as its memory.
struct Names(
    std::vec::IntoIter<String>,
    #[expect(dead_code, reason = "released on drop")] Limiter,
);

fn interface<'a>(
    linker: &'a mut Linker<ComponentGuest>,
    name: &str,
) -> wasmtime::Result<Interface<'a>> {
    Interface::open(linker, &format!("wasi:blobstore/{name}@0.2.0-draft"))
}

fn add_types(mut types: Interface<'_>) -> wasmtime::Result<()> {
    types.resource::<Outgoing>("outgoing-value")?;
    types.function(
        "[static]outgoing-value.new-outgoing-value",
        |guest, (): ()| {
            let value = Outgoing::new(Volume::of(guest));
            Ok(ready(guest.ctx().table.push(value)?))
        },
    )?;
    let name = "[method]outgoing-value.outgoing-value-write-body";
    let body = |guest: &mut ComponentGuest, (value,): (Resource<Outgoing>,)| {
        let body = guest.ctx().table.get(&value)?.body();
        Ok(ready(
            body.map(|body| Box::new(body) as DynOutputStream).ok_or(()),
        ))
    };
    types.function_with(name, body, push)?;
    types.function(
        "[static]outgoing-value.finish",
        |guest, (value,): (Resource<Outgoing>,)| {
            Ok(guest.ctx().table.delete(value)?.finish().map_err(text))
        },
    )?;
    types.resource::<Incoming>("incoming-value")?;
    types.function(
        "[method]incoming-value.size",
        |guest, (value,): (Resource<Incoming>,)| Ok(ready(guest.ctx().table.get(&value)?.size())),
    )?;
    let name = "[static]incoming-value.incoming-value-consume-sync";
    types.function(name, |guest, (value,): (Resource<Incoming>,)| {
        Ok(guest.ctx().table.delete(value)?.whole().map_err(text))
    })?;
    let consume = |guest: &mut ComponentGuest, (value,): (Resource<Incoming>,)| {
        let stream: DynInputStream = Box::new(guest.ctx().table.delete(value)?);
        Ok(ready(Ok::<_, String>(stream)))
    };
    types.function_with(
        "[static]incoming-value.incoming-value-consume-async",
        consume,
        push,
    )
}

fn add_container(container: &mut Interface<'_>) -> wasmtime::Result<()> {
    // Defines a method that is one blocking call, with the name of its container.
    macro_rules! methods {
        ($($method:literal |$blobs:ident, $own:ident $(, $argument:ident: $ty:ty)?| $body:expr;)*) => {$(
            container.function(concat!("[method]container.", $method), |guest, (own, $($argument)?): (Handle, $($ty)?)| {
                let Container($own) = get(guest, &own)?;
                call(guest, move |$blobs| $body)
            })?;
        )*};
    }
    container.resource::<Container>("container")?;
    methods! {
        "name" |_blobs, own| Ok(own);
        "info" |blobs, own| Ok(ContainerInfo { created_at: created_at(&blobs.container(&own)?.read(".")?)?, name: own });
        "delete-object" |blobs, own, name: String| blobs.remove(&own, &[name]);
        "delete-objects" |blobs, own, names: Vec<String>| blobs.remove(&own, &names);
        "has-object" |blobs, own, name: String| exists(blobs.object(&own, &name));
        "clear" |blobs, own| blobs.clear(&own);
        "object-info" |blobs, own, name: String| {
            let file = blobs.object(&own, &name)?;
            Ok(ObjectInfo { name, container: own, created_at: created_at(&file)?, size: file.metadata()?.len() })
        };
    }
    let read = |guest: &mut ComponentGuest,
                (own, name, first, last): (Handle, String, u64, u64)| {
        let (Container(own), volume) = (get(guest, &own)?, Volume::of(guest));
        call(guest, move |blobs| {
            let file = blobs.object(&own, &name)?;
            let end = file.metadata()?.len().min(last.saturating_add(1));
            Incoming::new(volume, file, first..end)
        })
    };
    container.function_with("[method]container.get-data", read, push)?;
    let name = "[method]container.write-data";
    container.function(
        name,
        |guest, (own, name, value): (Handle, String, Resource<Outgoing>)| {
            let Container(own) = get(guest, &own)?;
            Ok(guest
                .ctx()
                .table
                .get(&value)?
                .write_to(own, name)
                .map_err(text))
        },
    )
}

fn add_listing(container: &mut Interface<'_>) -> wasmtime::Result<()> {
    let list = |guest: &mut ComponentGuest, (own,): (Handle,)| {
        let (Container(own), mut memory) = (get(guest, &own)?, guest.limiter.another());
        call(guest, move |blobs| {
            let names = blobs.list(&own)?;
            let size = names.iter().map(|name| size_of::<String>() + name.len());
            memory.host(size.sum()).map_err(io::Error::other)?;
            Ok(Names(names.into_iter(), memory))
        })
    };
    container.function_with("[method]container.list-objects", list, push)?;
    container.resource::<Names>("stream-object-names")?;
    let take = |guest: &mut ComponentGuest, (names, count): (Resource<Names>, u64)| {
        let Names(names, _) = guest.ctx().table.get_mut(&names)?;
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let taken: Vec<String> = names.take(count).collect();
        Ok(ready(Ok::<_, String>((taken, names.len() == 0))))
    };
    container.function("[method]stream-object-names.read-stream-object-names", take)?;
    let name = "[method]stream-object-names.skip-stream-object-names";
    container.function_with(name, take, |_, taken| {
        Ok(taken.map(|(names, is_end)| (names.len() as u64, is_end)))
    })
}

fn add_store(mut store: Interface<'_>) -> wasmtime::Result<()> {
    let create = |guest: &mut ComponentGuest, (name,): (String,)| {
        call(guest, move |blobs| {
            blobs.create(&name).map(|()| Container(name))
        })
    };
    store.function_with("create-container", create, push)?;
    let open = |guest: &mut ComponentGuest, (name,): (String,)| {
        call(guest, move |blobs| {
            blobs.container(&name).map(|_| Container(name))
        })
    };
    store.function_with("get-container", open, push)?;
    store.function("delete-container", |guest, (name,): (String,)| {
        call(guest, move |blobs| blobs.remove_container(&name))
    })?;
    store.function("container-exists", |guest, (name,): (String,)| {
        call(guest, move |blobs| exists(blobs.container(&name)))
    })?;
    store.function("copy-object", |guest, (from, to): (ObjectId, ObjectId)| {
        call(guest, move |blobs| {
            let (mut old, mut new) = (blobs.object(&from.container, &from.object)?, blobs.begin()?);
            io::copy(&mut old, &mut new.file)?;
            new.publish(blobs, &to.container, &to.object)
        })
    })?;
    store.function("move-object", |guest, (from, to): (ObjectId, ObjectId)| {
        call(guest, move |blobs| {
            let (directory, file) = (blobs.container(&from.container)?, file_name(&from.object)?);
            blobs.place(&directory, &file, &to.container, &to.object)
        })
    })
}

pub(super) fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    add_types(interface(linker, "types")?)?;
    let mut container = interface(linker, "container")?;
    add_container(&mut container)?;
    add_listing(&mut container)?;
    add_store(interface(linker, "blobstore")?)
}

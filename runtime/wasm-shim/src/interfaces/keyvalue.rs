//! `wasi:keyvalue` (store, atomics, batch), and Spin's `key-value`.
//!
//! Owns: the resources, and the differences between the versions: `draft2` has text cursors, signed
//! increments and compare-and-swap. Spin's store is a bucket.

use super::bucket::{Bucket, Pairs};
use super::define::{Interface, Store, get, push, stream};
use crate::guest::ComponentGuest;
use std::{future::ready, io};
use wasmtime::component::{
    Component, ComponentType, Lift, Linker, Lower, Resource, Type, types::ComponentItem,
};
use wasmtime_wasi::WasiView;
use wsw_api::keyvalue::Action;

const FIRST: &str = "0.2.0-draft";
const SECOND: &str = "0.2.0-draft2";

wit! {
    variant Error { NoSuchStore "no-such-store", AccessDenied "access-denied", Other "other" (String) }
    variant SpinError { TableFull "store-table-full", NoSuchStore "no-such-store", AccessDenied "access-denied", Other "other" (String) }
    variant CasError { Store "store-error" (Error), Failed "cas-failed" (Resource<Cas>) }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Other(error.to_string())
    }
}

impl From<io::Error> for SpinError {
    fn from(error: io::Error) -> Self {
        Self::Other(error.to_string())
    }
}

/// Page of keys. The cursor of the first draft is the number of keys before the next page.
#[derive(ComponentType, Lower)]
#[component(record)]
struct Page<C> {
    keys: Vec<String>,
    cursor: Option<C>,
}

/// Value that a guest wants to replace if nobody else has changed it.
pub(super) struct Cas {
    bucket: Bucket,
    key: String,
    seen: Option<Vec<u8>>,
}

impl Cas {
    async fn new(bucket: Bucket, key: String) -> Result<Self, Error> {
        let seen = bucket.get(key.clone()).await?;
        Ok(Self { bucket, key, seen })
    }

    /// Returns the next attempt if the value has changed.
    async fn swap(self, value: Vec<u8>) -> Result<Option<Self>, Error> {
        match self.bucket.swap(self.key.clone(), self.seen, value).await? {
            true => Ok(None),
            false => Self::new(self.bucket, self.key).await.map(Some),
        }
    }
}

type Handle = Resource<Bucket>;

/// Lists the page after `before` keys.
async fn numbered_page(bucket: Bucket, before: u64) -> Result<Page<u64>, Error> {
    let (mut skipped, mut from) = (0, None);
    loop {
        let (keys, next) = bucket.page(from).await?;
        let after = skipped + u64::try_from(keys.len()).unwrap_or(u64::MAX);
        if after > before || next.is_none() {
            let skip = usize::try_from(before - skipped).unwrap_or(usize::MAX);
            return Ok(Page {
                keys: keys.into_iter().skip(skip).collect(),
                cursor: next.map(|_| after),
            });
        }
        (skipped, from) = (after, next);
    }
}

/// Adds the resource and the methods that all versions have.
fn add_methods<const IS_ASYNC: bool, E: From<io::Error> + Lower + 'static>(
    interface: &mut Interface<'_, IS_ASYNC>,
    resource: &str,
) -> wasmtime::Result<()> {
    let method = |name: &str| format!("[method]{resource}.{name}");
    interface.resource::<Bucket>(resource)?;
    interface.function(&method("get"), |guest, (bucket, key): (Handle, _)| {
        let bucket = get(guest, &bucket)?;
        Ok(async move { bucket.get(key).await.map_err(E::from) })
    })?;
    interface.function(
        &method("set"),
        |guest, (bucket, key, value): (Handle, _, _)| {
            let bucket = get(guest, &bucket)?;
            Ok(async move { bucket.set(key, value).await.map_err(E::from) })
        },
    )?;
    interface.function(&method("delete"), |guest, (bucket, key): (Handle, _)| {
        let bucket = get(guest, &bucket)?;
        Ok(async move { bucket.delete(key).await.map_err(E::from) })
    })?;
    interface.function(&method("exists"), |guest, (bucket, key): (Handle, _)| {
        let bucket = get(guest, &bucket)?;
        Ok(async move { bucket.exists(key).await.map_err(E::from) })
    })
}

fn interface<'a>(
    linker: &'a mut Linker<ComponentGuest>,
    name: &str,
    draft: &str,
) -> wasmtime::Result<Interface<'a>> {
    Interface::open(linker, &format!("wasi:keyvalue/{name}@{draft}"))
}

/// Adds what both drafts have.
fn add_draft(linker: &mut Linker<ComponentGuest>, draft: &str) -> wasmtime::Result<()> {
    let mut store = interface(linker, "store", draft)?;
    add_methods::<false, Error>(&mut store, "bucket")?;
    let open = |guest: &mut ComponentGuest, (name,)| {
        Ok(ready(Bucket::open(guest, name).ok_or(Error::AccessDenied)))
    };
    store.function_with("open", open, push)?;
    let mut batch = interface(linker, "batch", draft)?;
    batch.function("get-many", |guest, (bucket, keys): (Handle, _)| {
        let bucket = get(guest, &bucket)?;
        Ok(async move { Ok::<Pairs, Error>(bucket.get_many(keys).await?) })
    })?;
    batch.function(
        "set-many",
        |guest, (bucket, pairs): (Handle, Vec<(_, _)>)| {
            let bucket = get(guest, &bucket)?;
            Ok(async move {
                for (key, value) in pairs {
                    bucket.set(key, value).await?;
                }
                Ok::<_, Error>(())
            })
        },
    )?;
    batch.function("delete-many", |guest, (bucket, keys): (Handle, Vec<_>)| {
        let bucket = get(guest, &bucket)?;
        Ok(async move {
            for key in keys {
                bucket.delete(key).await?;
            }
            Ok::<_, Error>(())
        })
    })
}

fn add_first_draft(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    add_draft(linker, FIRST)?;
    let mut store = interface(linker, "store", FIRST)?;
    store.function(
        "[method]bucket.list-keys",
        |guest, (bucket, cursor): (Handle, Option<u64>)| {
            Ok(numbered_page(get(guest, &bucket)?, cursor.unwrap_or(0)))
        },
    )?;
    let mut atomics = interface(linker, "atomics", FIRST)?;
    atomics.function("increment", |guest, (bucket, key, by): (Handle, _, _)| {
        let bucket = get(guest, &bucket)?;
        Ok(async move { Ok::<u64, Error>(bucket.add(key, Action::AddUnsigned(by)).await?) })
    })
}

fn add_second_draft(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    add_draft(linker, SECOND)?;
    let mut store = interface(linker, "store", SECOND)?;
    store.function(
        "[method]bucket.list-keys",
        |guest, (bucket, cursor): (Handle, _)| {
            let bucket = get(guest, &bucket)?;
            Ok(async move {
                let (keys, cursor) = bucket.page(cursor).await?;
                Ok::<_, Error>(Page { keys, cursor })
            })
        },
    )?;
    let mut atomics = interface(linker, "atomics", SECOND)?;
    atomics.function("increment", |guest, (bucket, key, by): (Handle, _, _)| {
        let bucket = get(guest, &bucket)?;
        Ok(async move { Ok::<i64, Error>(bucket.add(key, Action::Add(by)).await?) })
    })?;
    atomics.resource::<Cas>("cas")?;
    let new = |guest: &mut ComponentGuest, (bucket, key): (Handle, _)| {
        Ok(Cas::new(get(guest, &bucket)?, key))
    };
    atomics.function_with("[static]cas.new", new, push)?;
    atomics.function("[method]cas.current", |guest, (cas,): (Resource<Cas>,)| {
        let seen = guest.ctx().table.get(&cas)?.seen.clone();
        Ok(ready(Ok::<_, Error>(seen)))
    })?;
    let swap = |guest: &mut ComponentGuest, (cas, value): (Resource<Cas>, _)| {
        Ok(guest.ctx().table.delete(cas)?.swap(value))
    };
    atomics.function_with("swap", swap, |mut store: Store<'_>, swapped| {
        Ok(match swapped {
            Ok(None) => Ok(()),
            Ok(Some(next)) => Err(CasError::Failed(store.data_mut().ctx().table.push(next)?)),
            Err(error) => Err(CasError::Store(error)),
        })
    })
}

/// Adds a version of Spin's interface, except for its list of keys.
fn add_spin<'a, const IS_ASYNC: bool>(
    linker: &'a mut Linker<ComponentGuest>,
    name: &str,
) -> wasmtime::Result<Interface<'a, IS_ASYNC>> {
    let mut spin = Interface::open(linker, name)?;
    add_methods::<IS_ASYNC, SpinError>(&mut spin, "store")?;
    let open = |guest: &mut ComponentGuest, (name,)| {
        Ok(ready(
            Bucket::open(guest, name).ok_or(SpinError::AccessDenied),
        ))
    };
    spin.function_with("[static]store.open", open, push)?;
    Ok(spin)
}

pub(super) fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    add_first_draft(linker)?;
    add_second_draft(linker)?;
    let keys = |guest: &mut ComponentGuest, (bucket,): (Handle,)| {
        let bucket = get(guest, &bucket)?;
        Ok(async move { bucket.all_keys().await.map_err(SpinError::from) })
    };
    let mut second = add_spin::<false>(linker, "fermyon:spin/key-value@2.0.0")?;
    second.function("[method]store.get-keys", keys)?;
    let mut third = add_spin::<true>(linker, "spin:key-value/key-value@3.0.0")?;
    third.function_with("[method]store.get-keys", keys, stream)
}

/// True if the component has Spin's copy of the second draft, whose `get-many` returns each key with an
/// optional value.
fn has_spins_batch(component: &Component) -> Option<bool> {
    let (engine, ty) = (component.engine(), component.component_type());
    let batch = ty.get_import(engine, &format!("wasi:keyvalue/batch@{SECOND}"))?;
    if let ComponentItem::ComponentInstance(batch) = batch.ty
        && let ComponentItem::ComponentFunc(function) = batch.get_export(engine, "get-many")?.ty
        && let Type::Result(result) = function.results().next()?
        && let Type::List(list) = result.ok()?
    {
        return Some(matches!(list.ty(), Type::Tuple(_)));
    }
    None
}

/// Replaces the function that has two types under one name, if the component imports the other one.
pub fn adapt(linker: &mut Linker<ComponentGuest>, component: &Component) -> wasmtime::Result<()> {
    if has_spins_batch(component) == Some(true) {
        let mut batch = interface(linker.allow_shadowing(true), "batch", SECOND)?;
        batch.function(
            "get-many",
            |guest, (bucket, keys): (Handle, Vec<String>)| {
                let bucket = get(guest, &bucket)?;
                Ok(async move {
                    let found = bucket.get_many(keys.clone()).await?.into_iter();
                    let values = found.map(|pair| pair.map(|(_, value)| value));
                    Ok::<Vec<_>, Error>(keys.into_iter().zip(values).collect())
                })
            },
        )?;
        linker.allow_shadowing(false);
    }
    Ok(())
}

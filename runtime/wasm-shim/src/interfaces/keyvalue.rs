//! `wasi:keyvalue` (store, atomics, batch) on the store of `store`.
//!
//! Owns: the resources, and the differences between the drafts: `draft2` has text cursors, signed
//! increments and compare-and-swap.
//! Invariants: a task without a store gets `access-denied`, and its log names the label. Calls that
//! reach the disk count as the task's file calls.

#![allow(
    unsafe_code,
    clippy::undocumented_unsafe_blocks,
    reason = "wasmtime's derived traits are unsafe to write by hand"
)]

use super::{Store, store};
use crate::guest::ComponentGuest;
use wasmtime::component::{ComponentType, Linker, LinkerInstance, Lower, Resource, ResourceType};
use wasmtime_wasi::WasiView;
use wsw_api::labels;

const FIRST: &str = "0.2.0-draft";
const SECOND: &str = "0.2.0-draft2";
/// Size of the values that one call of `get-many` returns, which the host holds in memory.
const MAX_BATCH: usize = 16 << 20;

#[derive(Debug, ComponentType, Lower)]
#[component(variant)]
enum Error {
    /// Part of the interface. Buckets exist with their first value, so none is missing.
    #[component(name = "no-such-store")]
    #[allow(dead_code, reason = "the variants are part of the type")]
    NoSuchStore,
    #[component(name = "access-denied")]
    AccessDenied,
    #[component(name = "other")]
    Other(String),
}

impl From<store::Error> for Error {
    fn from(error: store::Error) -> Self {
        Self::Other(error.to_string())
    }
}

/// Page of keys with the cursor of the first draft: the number of keys before the next page.
#[derive(ComponentType, Lower)]
#[component(record)]
struct NumberedPage {
    keys: Vec<String>,
    cursor: Option<u64>,
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct Page {
    keys: Vec<String>,
    cursor: Option<String>,
}

/// Value that a guest wants to replace if nobody else has changed it.
struct Cas {
    bucket: store::Bucket,
    key: String,
    seen: Option<Vec<u8>>,
}

#[derive(ComponentType, Lower)]
#[component(variant)]
enum CasError {
    #[component(name = "store-error")]
    Store(Error),
    #[component(name = "cas-failed")]
    Failed(Resource<Cas>),
}

type Bucket = Resource<store::Bucket>;
type Answer<T> = wasmtime::Result<(Result<T, Error>,)>;
type Pairs = Vec<Option<(String, Vec<u8>)>>;

/// Opens a bucket, if the task has a store.
fn open(guest: &mut ComponentGuest, name: &str) -> Answer<Bucket> {
    let Some(directory) = &guest.task.spec.keyvalue else {
        guest.net.note("wasi:keyvalue", || {
            let label = labels::KEYVALUE;
            format!("wsw: wasi:keyvalue was refused: to allow it, name a volume for it in the label {label} of the service")
        });
        return Ok((Err(Error::AccessDenied),));
    };
    match store::Bucket::new(directory, name) {
        Ok(bucket) => Ok((Ok(guest.ctx().table.push(bucket)?),)),
        Err(error) => Ok((Err(error.into()),)),
    }
}

/// Makes a call to a bucket on a blocking thread.
async fn call<T: Send + 'static>(
    store: &mut Store<'_>,
    bucket: &Bucket,
    call: impl FnOnce(&store::Bucket) -> store::Result<T> + Send + 'static,
) -> wasmtime::Result<Result<T, Error>> {
    let guest = store.data_mut();
    let bucket = guest.ctx().table.get(bucket)?.clone();
    let (done, bucket) = guest
        .task
        .files
        .run(move || (call(&bucket), bucket))
        .await?;
    if let Some(damage) = bucket.damage() {
        guest.net.note(damage, || format!("wsw: {damage}"));
    }
    Ok(done.map_err(Error::from))
}

fn get_many(bucket: &store::Bucket, keys: Vec<String>) -> store::Result<Pairs> {
    let mut size = 0;
    let mut found = Vec::new();
    for key in keys {
        let value = bucket.get(&key)?;
        size += value.as_ref().map_or(0, Vec::len);
        if size > MAX_BATCH {
            let why = format!("the values are larger than {MAX_BATCH} bytes: get fewer at a time");
            return Err(std::io::Error::other(why).into());
        }
        found.push(value.map(|value| (key, value)));
    }
    Ok(found)
}

/// Lists the page after `before` keys.
fn numbered_page(bucket: &store::Bucket, before: u64) -> store::Result<NumberedPage> {
    let (mut skipped, mut from) = (0, None);
    loop {
        let page = bucket.list(from.as_deref())?;
        let after = skipped + u64::try_from(page.keys.len()).unwrap_or(u64::MAX);
        if after > before || page.next.is_none() {
            let skip = usize::try_from(before - skipped).unwrap_or(usize::MAX);
            return Ok(NumberedPage {
                keys: page.keys.into_iter().skip(skip).collect(),
                cursor: page.next.map(|_| after),
            });
        }
        (skipped, from) = (after, page.next);
    }
}

/// Adds the functions that both drafts have.
fn add_store(store: &mut LinkerInstance<'_, ComponentGuest>) -> wasmtime::Result<()> {
    store.resource(
        "bucket",
        ResourceType::host::<store::Bucket>(),
        |mut store, number| {
            let bucket = Bucket::new_own(number);
            store.data_mut().ctx().table.delete(bucket)?;
            Ok(())
        },
    )?;
    store.func_wrap("open", |mut store: Store<'_>, (name,): (String,)| {
        open(store.data_mut(), &name)
    })?;
    store.func_wrap_async(
        "[method]bucket.get",
        |mut store: Store<'_>, (bucket, key): (Bucket, String)| {
            Box::new(async move {
                let done = call(&mut store, &bucket, move |bucket| bucket.get(&key)).await?;
                wasmtime::Result::Ok((done,))
            })
        },
    )?;
    store.func_wrap_async(
        "[method]bucket.set",
        |mut store: Store<'_>, (bucket, key, value): (Bucket, String, Vec<u8>)| {
            Box::new(async move {
                let set = move |bucket: &store::Bucket| bucket.set(&key, &value);
                wasmtime::Result::Ok((call(&mut store, &bucket, set).await?,))
            })
        },
    )?;
    store.func_wrap_async(
        "[method]bucket.delete",
        |mut store: Store<'_>, (bucket, key): (Bucket, String)| {
            Box::new(async move {
                let done = call(&mut store, &bucket, move |bucket| bucket.delete(&key)).await?;
                wasmtime::Result::Ok((done,))
            })
        },
    )?;
    store.func_wrap_async(
        "[method]bucket.exists",
        |mut store: Store<'_>, (bucket, key): (Bucket, String)| {
            Box::new(async move {
                let done = call(&mut store, &bucket, move |bucket| bucket.exists(&key)).await?;
                wasmtime::Result::Ok((done,))
            })
        },
    )
}

fn add_batch(batch: &mut LinkerInstance<'_, ComponentGuest>) -> wasmtime::Result<()> {
    batch.func_wrap_async(
        "get-many",
        |mut store: Store<'_>, (bucket, keys): (Bucket, Vec<String>)| {
            Box::new(async move {
                let get = move |bucket: &store::Bucket| get_many(bucket, keys);
                wasmtime::Result::Ok((call(&mut store, &bucket, get).await?,))
            })
        },
    )?;
    batch.func_wrap_async(
        "set-many",
        |mut store: Store<'_>, (bucket, pairs): (Bucket, Vec<(String, Vec<u8>)>)| {
            Box::new(async move {
                let set = move |bucket: &store::Bucket| {
                    let mut pairs = pairs.iter();
                    pairs.try_for_each(|(key, value)| bucket.set(key, value))
                };
                wasmtime::Result::Ok((call(&mut store, &bucket, set).await?,))
            })
        },
    )?;
    batch.func_wrap_async(
        "delete-many",
        |mut store: Store<'_>, (bucket, keys): (Bucket, Vec<String>)| {
            Box::new(async move {
                let delete = move |bucket: &store::Bucket| {
                    let mut keys = keys.iter();
                    keys.try_for_each(|key| bucket.delete(key))
                };
                wasmtime::Result::Ok((call(&mut store, &bucket, delete).await?,))
            })
        },
    )
}

fn add_first_draft(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    let mut store = linker.instance(&format!("wasi:keyvalue/store@{FIRST}"))?;
    add_store(&mut store)?;
    store.func_wrap_async(
        "[method]bucket.list-keys",
        |mut store: Store<'_>, (bucket, cursor): (Bucket, Option<u64>)| {
            Box::new(async move {
                let list = move |bucket: &store::Bucket| numbered_page(bucket, cursor.unwrap_or(0));
                wasmtime::Result::Ok((call(&mut store, &bucket, list).await?,))
            })
        },
    )?;
    add_batch(&mut linker.instance(&format!("wasi:keyvalue/batch@{FIRST}"))?)?;
    let mut atomics = linker.instance(&format!("wasi:keyvalue/atomics@{FIRST}"))?;
    atomics.func_wrap_async(
        "increment",
        |mut store: Store<'_>, (bucket, key, by): (Bucket, String, u64)| {
            Box::new(async move {
                let add = move |bucket: &store::Bucket| bucket.increment(&key, by);
                wasmtime::Result::Ok((call(&mut store, &bucket, add).await?,))
            })
        },
    )
}

fn add_second_draft(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    let mut store = linker.instance(&format!("wasi:keyvalue/store@{SECOND}"))?;
    add_store(&mut store)?;
    store.func_wrap_async(
        "[method]bucket.list-keys",
        |mut store: Store<'_>, (bucket, cursor): (Bucket, Option<String>)| {
            Box::new(async move {
                let list = move |bucket: &store::Bucket| {
                    let store::Keys { keys, next } = bucket.list(cursor.as_deref())?;
                    Ok(Page { keys, cursor: next })
                };
                wasmtime::Result::Ok((call(&mut store, &bucket, list).await?,))
            })
        },
    )?;
    add_batch(&mut linker.instance(&format!("wasi:keyvalue/batch@{SECOND}"))?)?;
    let mut atomics = linker.instance(&format!("wasi:keyvalue/atomics@{SECOND}"))?;
    atomics.func_wrap_async(
        "increment",
        |mut store: Store<'_>, (bucket, key, by): (Bucket, String, i64)| {
            Box::new(async move {
                let add = move |bucket: &store::Bucket| bucket.increment(&key, by);
                wasmtime::Result::Ok((call(&mut store, &bucket, add).await?,))
            })
        },
    )?;
    add_cas(&mut atomics)
}

async fn begin(store: &mut Store<'_>, bucket: Bucket, key: String) -> Answer<Resource<Cas>> {
    let seen = {
        let key = key.clone();
        call(store, &bucket, move |bucket| bucket.get(&key)).await?
    };
    let table = store.data_mut().ctx().table;
    let bucket = table.get(&bucket)?.clone();
    match seen {
        Ok(seen) => Ok((Ok(table.push(Cas { bucket, key, seen })?),)),
        Err(error) => Ok((Err(error),)),
    }
}

async fn swap(
    store: &mut Store<'_>,
    cas: Resource<Cas>,
    value: Vec<u8>,
) -> wasmtime::Result<(Result<(), CasError>,)> {
    let guest = store.data_mut();
    let Cas { bucket, key, seen } = guest.ctx().table.delete(cas)?;
    let work = move || {
        let done = bucket.swap(&key, seen.as_deref(), &value);
        done.map(|done| done.map_err(|seen| Cas { bucket, key, seen }))
    };
    let done = guest.task.files.run(work).await?;
    Ok((match done {
        Ok(Ok(())) => Ok(()),
        Ok(Err(next)) => Err(CasError::Failed(guest.ctx().table.push(next)?)),
        Err(error) => Err(CasError::Store(error.into())),
    },))
}

fn add_cas(atomics: &mut LinkerInstance<'_, ComponentGuest>) -> wasmtime::Result<()> {
    atomics.resource("cas", ResourceType::host::<Cas>(), |mut store, number| {
        let cas = Resource::<Cas>::new_own(number);
        store.data_mut().ctx().table.delete(cas)?;
        Ok(())
    })?;
    atomics.func_wrap_async(
        "[static]cas.new",
        |mut store: Store<'_>, (bucket, key): (Bucket, String)| {
            Box::new(async move { begin(&mut store, bucket, key).await })
        },
    )?;
    atomics.func_wrap(
        "[method]cas.current",
        |mut store: Store<'_>, (cas,): (Resource<Cas>,)| {
            let seen = store.data_mut().ctx().table.get(&cas)?.seen.clone();
            Ok((Ok::<_, Error>(seen),))
        },
    )?;
    atomics.func_wrap_async(
        "swap",
        |mut store: Store<'_>, (cas, value): (Resource<Cas>, Vec<u8>)| {
            Box::new(async move { swap(&mut store, cas, value).await })
        },
    )
}

pub(super) fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    add_first_draft(linker)?;
    add_second_draft(linker)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbered_pages_continue_where_they_stopped() {
        let directory = tempfile::tempdir().unwrap();
        let bucket = store::Bucket::new(directory.path(), "b").unwrap();
        for number in 0..1_500 {
            bucket.set(&number.to_string(), b"").unwrap();
        }
        let first = numbered_page(&bucket, 0).unwrap();
        let second = numbered_page(&bucket, first.cursor.unwrap()).unwrap();
        assert_eq!(second.cursor, None);
        let mut all = [first.keys, second.keys].concat();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 1_500);
        assert!(numbered_page(&bucket, u64::MAX).unwrap().keys.is_empty());
    }
}

//! Definition of an interface's functions, which wait for something without the guest's store.
//!
//! Spin has most of its interfaces in two versions, of which the later one has `async` functions. Both
//! are defined by the same code.

use crate::guest::ComponentGuest;
use wasmtime::{
    AsContextMut, Result, StoreContextMut,
    component::{
        Accessor, ComponentNamedList, FutureReader, Lift, Linker, LinkerInstance, Lower, Resource,
        ResourceType, StreamReader,
    },
};
use wasmtime_wasi::WasiView;

pub(super) type Store<'a> = StoreContextMut<'a, ComponentGuest>;

/// Interface whose functions are `async` in WIT, or block their instance.
pub(super) struct Interface<'a, const IS_ASYNC: bool = false>(
    pub LinkerInstance<'a, ComponentGuest>,
);

impl<'a, const IS_ASYNC: bool> Interface<'a, IS_ASYNC> {
    pub(super) fn open(linker: &'a mut Linker<ComponentGuest>, name: &str) -> Result<Self> {
        linker.instance(name).map(Self)
    }

    /// Defines a resource whose values are in the guest's table.
    pub(super) fn resource<T: 'static>(&mut self, name: &str) -> Result<()> {
        let ty = ResourceType::host::<T>();
        self.0.resource(name, ty, |mut store, number| {
            let resource = Resource::<T>::new_own(number);
            Ok(store.data_mut().ctx().table.delete(resource).map(drop)?)
        })
    }

    /// Defines a function by the future that `begin` returns. An error of `begin` is a trap.
    pub(super) fn function<P, F>(
        &mut self,
        name: &str,
        begin: impl Fn(&mut ComponentGuest, P) -> Result<F> + Copy + Send + Sync + 'static,
    ) -> Result<()>
    where
        P: ComponentNamedList + Lift + 'static,
        F: Future<Output: Lower + 'static> + Send + 'static,
    {
        self.function_with(name, begin, |_, output| Ok(output))
    }

    /// The same for a result that needs the store: `end` makes it of the future's output.
    pub(super) fn function_with<P, F, R>(
        &mut self,
        name: &str,
        begin: impl Fn(&mut ComponentGuest, P) -> Result<F> + Copy + Send + Sync + 'static,
        end: fn(Store<'_>, F::Output) -> Result<R>,
    ) -> Result<()>
    where
        P: ComponentNamedList + Lift + 'static,
        F: Future<Output: Send + 'static> + Send + 'static,
        R: Lower + 'static,
    {
        if IS_ASYNC {
            self.0
                .func_wrap_concurrent(name, move |calls: &Accessor<ComponentGuest>, params| {
                    Box::pin(async move {
                        let output = calls
                            .with(|mut access| begin(access.data_mut(), params))?
                            .await;
                        Ok((calls.with(|mut access| end(access.as_context_mut(), output))?,))
                    })
                })
        } else {
            self.0
                .func_wrap_async(name, move |mut store: Store<'_>, params| {
                    Box::new(async move {
                        let output = begin(store.data_mut(), params)?.await;
                        Ok((end(store, output)?,))
                    })
                })
        }
    }
}

/// Returns a handle to the value of a resource.
pub(super) fn get<T: Clone + 'static>(
    guest: &mut ComponentGuest,
    resource: &Resource<T>,
) -> Result<T> {
    Ok(guest.ctx().table.get(resource)?.clone())
}

/// Ends a function that creates a resource.
pub(super) fn push<T: Send + 'static, E>(
    mut store: Store<'_>,
    created: Result<T, E>,
) -> Result<Result<Resource<T>, E>> {
    match created {
        Ok(value) => Ok(Ok(store.data_mut().ctx().table.push(value)?)),
        Err(error) => Ok(Err(error)),
    }
}

/// Items as a stream, and their error as a future.
pub(super) type Streamed<T, E> = (StreamReader<T>, FutureReader<Result<(), E>>);

/// Ends a function that returns a stream.
pub(super) fn stream<T, E>(mut store: Store<'_>, items: Result<Vec<T>, E>) -> Result<Streamed<T, E>>
where
    T: Lift + Lower + Unpin + 'static,
    E: Lift + Lower + 'static,
{
    let (items, end) = match items {
        Ok(items) => (items, Ok(())),
        Err(error) => (Vec::new(), Err(error)),
    };
    let end = FutureReader::new(&mut store, std::future::ready(wasmtime::error::Ok(end)))?;
    Ok((StreamReader::new(store, items)?, end))
}

/// Columns, and the rows as a stream.
#[cfg(feature = "databases")]
pub(super) type StreamedTable<C, R, E> = (Vec<C>, StreamReader<R>, FutureReader<Result<(), E>>);

/// Ends a function that returns a table with a stream of rows.
#[cfg(feature = "databases")]
pub(super) fn stream_table<C, R, E>(
    store: Store<'_>,
    table: Result<(Vec<C>, Vec<R>), E>,
) -> Result<Result<StreamedTable<C, R, E>, E>>
where
    R: Lift + Lower + Unpin + 'static,
    E: Lift + Lower + 'static,
{
    match table {
        Ok((columns, rows)) => stream(store, Ok(rows)).map(|(rows, end)| Ok((columns, rows, end))),
        Err(error) => Ok(Err(error)),
    }
}

//! Spin's `postgres`, to a server that the task may reach.
//!
//! Owns: connections and errors. The versions differ in the types of values (`versions`).

mod datum;
mod decode;
mod versions;

use super::define::{Interface, Store, StreamedTable, get, push, stream_table};
use super::remote::{self, MAX_ANSWER, Remote};
use crate::{
    guest::ComponentGuest,
    net::{TaskNet, stream::HostStream},
};
use datum::{Datum, Kind};
use futures_util::{TryStreamExt, future::BoxFuture};
use std::{future::ready, io, pin::pin, sync::Arc};
use tokio_postgres::{
    Client, Config,
    config::Host,
    tls::{ChannelBinding, TlsConnect, TlsStream},
};
use versions::{Column, Error, RowSet, V2, V3, V4, Version};
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi::WasiView;

const DEFAULT_PORT: u16 = 5432;

type Connection = Remote<Arc<Client>>;
type Handle = Resource<Connection>;
type Failure<V> = Error<<V as Version>::QueryError>;

/// Settings of a connection.
#[derive(Clone)]
struct Builder {
    address: String,
    /// Certificate of the server's authority, in PEM.
    root: Option<String>,
}

/// TLS, for a server that offers it.
struct Encryption {
    host: String,
    root: Option<String>,
}

impl TlsConnect<HostStream> for Encryption {
    type Stream = HostStream;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<HostStream>>;

    fn connect(self, stream: HostStream) -> Self::Future {
        Box::pin(stream.encrypt(self.host, self.root))
    }
}

impl TlsStream for HostStream {
    fn channel_binding(&self) -> ChannelBinding {
        (self.binding.clone())
            .map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

impl Builder {
    async fn connect(self, net: Arc<TaskNet>) -> Result<Connection, String> {
        let config: Config = self
            .address
            .parse()
            .map_err(|error| versions::explain(&error))?;
        let (Some(Host::Tcp(host)), Some(_)) = (config.get_hosts().first(), config.get_user())
        else {
            return Err("the address needs a host and a user".into());
        };
        let port = config.get_ports().first().copied().unwrap_or(DEFAULT_PORT);
        let stream = HostStream::connect(net, host, port).await;
        let stream = stream.map_err(|error| format!("{host}:{port}: {error}"))?;
        let budget = stream.budget.clone();
        budget.set(MAX_ANSWER);
        let (host, root) = (host.clone(), self.root);
        let opened = Box::pin(config.connect_raw(stream, Encryption { host, root })).await;
        let (client, driver) = opened.map_err(|error| versions::explain(&error))?;
        Ok(Remote::new(Arc::new(client), driver, budget))
    }
}

async fn open<V: Version>(net: Arc<TaskNet>, builder: Builder) -> Result<Connection, Failure<V>> {
    builder.connect(net).await.map_err(Error::ConnectionFailed)
}

fn parameters<V: Version>(given: Vec<V::Parameter>) -> Vec<Datum> {
    given.into_iter().map(Into::into).collect()
}

async fn execute<V: Version>(
    connection: Connection,
    sql: String,
    given: Vec<V::Parameter>,
) -> Result<u64, Failure<V>> {
    let call = connection.client.execute_raw(&sql, parameters::<V>(given));
    Ok(connection.run(Box::pin(call)).await??)
}

async fn query<V: Version>(
    connection: Connection,
    sql: String,
    given: Vec<V::Parameter>,
) -> Result<RowSet<V::DataType, V::Value>, Failure<V>> {
    let client = &connection.client;
    let call = async {
        let statement = client.prepare(&sql).await?;
        let mut found = pin!(client.query_raw(&statement, parameters::<V>(given)).await?);
        let (mut rows, count) = (Vec::new(), statement.columns().len());
        while let Some(row) = found.try_next().await? {
            // A short value takes more memory than bytes of the answer.
            if rows.len() * (1 + count) * size_of::<V::Value>() > 4 * MAX_ANSWER as usize {
                return Err(remote::too_large().into());
            }
            let values = (0..count).map(|column| row.try_get::<_, Datum>(column).map(Into::into));
            let values = values.collect::<Result<_, _>>();
            rows.push(values.map_err(|error| Error::ConversionFailed(versions::explain(&error)))?);
        }
        let column = |column: &tokio_postgres::Column| Column {
            name: column.name().to_owned(),
            data_type: (Kind::of(column.type_()), column.type_().name()).into(),
        };
        let columns = statement.columns().iter().map(column).collect();
        Ok(RowSet { columns, rows })
    };
    connection.run(Box::pin(call)).await?
}

/// Adds the functions that version 4.2 also has as `async` ones with the same results.
fn add_functions<V: Version, const IS_ASYNC: bool>(
    postgres: &mut Interface<'_, IS_ASYNC>,
    suffix: &str,
) -> wasmtime::Result<()> {
    let connect = |guest: &mut ComponentGuest, (address,)| {
        Ok(open::<V>(
            guest.net.clone(),
            Builder {
                address,
                root: None,
            },
        ))
    };
    postgres.function_with(&format!("[static]connection.open{suffix}"), connect, push)?;
    let build = |guest: &mut ComponentGuest, (builder,)| {
        Ok(open::<V>(guest.net.clone(), get(guest, &builder)?))
    };
    postgres.function_with(
        &format!("[method]connection-builder.build{suffix}"),
        build,
        push,
    )?;
    let name = format!("[method]connection.execute{suffix}");
    postgres.function(&name, |guest, (own, sql, given): (Handle, _, _)| {
        Ok(execute::<V>(get(guest, &own)?, sql, given))
    })
}

fn add<V: Version>(linker: &mut Linker<ComponentGuest>, name: &str) -> wasmtime::Result<()> {
    let mut postgres = Interface::<false>::open(linker, name)?;
    postgres.resource::<Connection>("connection")?;
    postgres.function(
        "[method]connection.query",
        |guest, (own, sql, given): (Handle, _, _)| Ok(query::<V>(get(guest, &own)?, sql, given)),
    )?;
    postgres.resource::<Builder>("connection-builder")?;
    postgres.function("[constructor]connection-builder", |guest, (address,)| {
        Ok(ready(guest.ctx().table.push(Builder {
            address,
            root: None,
        })?))
    })?;
    let name = "[method]connection-builder.set-ca-root";
    postgres.function(name, |guest, (own, root): (Resource<Builder>, _)| {
        guest.ctx().table.get_mut(&own)?.root = Some(root);
        Ok(ready(Ok::<_, Failure<V>>(())))
    })?;
    add_functions::<V, false>(&mut postgres, "")
}

type Rows<V> =
    StreamedTable<Column<<V as Version>::DataType>, Vec<<V as Version>::Value>, Failure<V>>;

pub(super) fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    add::<V2>(linker, "fermyon:spin/postgres@2.0.0")?;
    add::<V3>(linker, "spin:postgres/postgres@3.0.0")?;
    for minor in 0..=2 {
        add::<V4>(linker, &format!("spin:postgres/postgres@4.{minor}.0"))?;
    }
    let mut postgres = Interface::<true>::open(linker, "spin:postgres/postgres@4.2.0")?;
    postgres.function_with(
        "[method]connection.query-async",
        |guest, (own, sql, given): (Handle, _, _)| Ok(query::<V4>(get(guest, &own)?, sql, given)),
        |store: Store<'_>, found| -> wasmtime::Result<Result<Rows<V4>, _>> {
            stream_table(store, found.map(|found| (found.columns, found.rows)))
        },
    )?;
    add_functions::<V4, true>(&mut postgres, "-async")
}

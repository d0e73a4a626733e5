//! Spin's `sqlite`, on the databases in the task's volume.
//!
//! Invariants: calls count as the task's file calls, and a connection as an open file. With a failover that may
//! lose nothing, no call returns before the standby has the commits that it has made or read.

use super::define::{Interface, get, push, stream_table};
use crate::{
    guest::ComponentGuest,
    quota::Permit,
    sqlite::{self, Caller},
    task::Task,
};
use parking_lot::Mutex;
use rusqlite::types::Value as Stored;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use wasmtime::component::{ComponentType, Lift, Linker, Lower, Resource};
use wsw_api::labels::SQLITE;

wit! {
    variant Error { NoSuchDatabase "no-such-database", AccessDenied "access-denied", InvalidConnection "invalid-connection", Full "database-full", Io "io" (String) }
    variant Value { Integer "integer" (i64), Real "real" (f64), Text "text" (String), Blob "blob" (Vec<u8>), Null "null" }
}

#[derive(ComponentType, Lift, Lower)]
#[component(record)]
struct Row {
    values: Vec<Value>,
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct Table {
    columns: Vec<String>,
    rows: Vec<Row>,
}

impl From<Value> for Stored {
    fn from(value: Value) -> Self {
        match value {
            Value::Integer(number) => Self::Integer(number),
            Value::Real(number) => Self::Real(number),
            Value::Text(text) => Self::Text(text),
            Value::Blob(bytes) => Self::Blob(bytes),
            Value::Null => Self::Null,
        }
    }
}

impl From<Stored> for Value {
    fn from(value: Stored) -> Self {
        match value {
            Stored::Integer(number) => Self::Integer(number),
            Stored::Real(number) => Self::Real(number),
            Stored::Text(text) => Self::Text(text),
            Stored::Blob(bytes) => Self::Blob(bytes),
            Stored::Null => Self::Null,
        }
    }
}

/// Makes a blocking call, which is interrupted when this future is dropped.
async fn call<T: Send + 'static>(
    task: &Task,
    work: impl FnOnce(&Caller) -> Result<T, sqlite::Error> + Send + 'static,
) -> Result<T, Error> {
    let (cpu, gone) = (task.cpu.clone(), CancellationToken::new());
    let _interrupt = gone.clone().drop_guard();
    let done = task.files.run(move || work(&Caller { cpu, gone })).await;
    // Also after a read: any task may have made the commit that it has seen.
    while task.cpu.lease.terms().is_synchronous && !task.net.replicate().await {
        tokio::time::sleep(crate::lease::RENEWAL_INTERVAL).await;
    }
    done.unwrap_or_else(|error| Err(error.into()))
        .map_err(|error| {
            let code = error
                .downcast_ref()
                .and_then(rusqlite::Error::sqlite_error_code);
            match code {
                Some(rusqlite::ErrorCode::DiskFull) => Error::Full,
                _ => Error::Io(error.to_string()),
            }
        })
}

#[derive(Clone)]
struct Connection {
    task: Arc<Task>,
    open: Arc<Mutex<rusqlite::Connection>>,
    _permit: Arc<Permit>,
}

type Handle = Resource<Connection>;

impl Connection {
    async fn open(task: Arc<Task>, component: usize, name: String) -> Result<Self, Error> {
        let Some(directory) = &task.spec.sqlite else {
            super::refused(&task, "SQLite", "a volume", SQLITE);
            return Err(Error::AccessDenied);
        };
        if (task.spec.manifest(component)).is_some_and(|own| !own.databases.contains(&name)) {
            super::not_listed(&task, "sqlite_databases");
            return Err(Error::AccessDenied);
        }
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
        if name.is_empty() || !name.bytes().all(is_plain) {
            return Err(Error::NoSuchDatabase);
        }
        let _permit = task
            .files
            .open()
            .map_err(|full| Error::Io(full.to_string()))?;
        let (path, schema) = (directory.join(format!("{name}.db")), format!("{name}.sql"));
        let mut configs = task.spec.configs.iter().map(|file| file.path.clone());
        let schema = configs.find(|path| path.ends_with(&schema));
        let own = task.clone();
        let open = move |caller: &Caller| own.databases.open(&path, schema.as_deref(), caller);
        let open = Arc::new(Mutex::new(call(&task, open).await?));
        Ok(Self {
            task,
            open,
            _permit,
        })
    }

    async fn execute(self, sql: String, parameters: Vec<Value>) -> Result<Table, Error> {
        let (task, parameters) = (
            self.task.clone(),
            parameters.into_iter().map(Into::into).collect(),
        );
        let execute =
            move |caller: &Caller| sqlite::execute(&mut self.open.lock(), &sql, parameters, caller);
        let (columns, rows) = call(&task, execute).await?;
        let row = |values: Vec<Stored>| Row {
            values: values.into_iter().map(Into::into).collect(),
        };
        let rows = rows.into_iter().map(row).collect();
        Ok(Table { columns, rows })
    }

    /// Reads a counter, once no statement runs.
    async fn counter<N: Default + Send + 'static>(self, read: fn(&rusqlite::Connection) -> N) -> N {
        let read = move || read(&self.open.lock());
        self.task.files.run(read).await.unwrap_or_default()
    }
}

/// Adds the functions that version 3.1 also has as `async` ones, with a suffix.
fn add_functions<const IS_ASYNC: bool>(
    sqlite: &mut Interface<'_, IS_ASYNC>,
    suffix: &str,
) -> wasmtime::Result<()> {
    let open = |guest: &mut ComponentGuest, (name,)| {
        Ok(Connection::open(guest.task.clone(), guest.component, name))
    };
    sqlite.function_with(&format!("[static]connection.open{suffix}"), open, push)?;
    let method = |name: &str| format!("[method]connection.{name}{suffix}");
    sqlite.function(&method("last-insert-rowid"), |guest, (own,): (Handle,)| {
        Ok(get(guest, &own)?.counter(rusqlite::Connection::last_insert_rowid))
    })?;
    sqlite.function(&method("changes"), |guest, (own,): (Handle,)| {
        Ok(get(guest, &own)?.counter(rusqlite::Connection::changes))
    })
}

pub(super) fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    const LATEST: &str = "spin:sqlite/sqlite@3.1.0";
    let execute = |guest: &mut ComponentGuest, (own, sql, parameters): (Handle, _, _)| {
        Ok(get(guest, &own)?.execute(sql, parameters))
    };
    for name in [
        "fermyon:spin/sqlite@2.0.0",
        "spin:sqlite/sqlite@3.0.0",
        LATEST,
    ] {
        let mut sqlite = Interface::<false>::open(linker, name)?;
        sqlite.resource::<Connection>("connection")?;
        sqlite.function("[method]connection.execute", execute)?;
        add_functions(&mut sqlite, "")?;
    }
    let mut sqlite = Interface::<true>::open(linker, LATEST)?;
    sqlite.function_with(
        "[method]connection.execute-async",
        execute,
        |store, table| stream_table(store, table.map(|table| (table.columns, table.rows))),
    )?;
    add_functions(&mut sqlite, "-async")
}

//! SQLite databases of a task, each a file in its volume. All calls block.
//!
//! Invariants: a statement opens no other file, counts as CPU time of the task, and ends when its caller
//! is gone. The task has a shim of its own, so the process's heap limit is the task's.

use crate::{
    background::thread_time,
    cpu::{self, TaskCpu},
};
use parking_lot::Mutex;
use rusqlite::{
    Connection,
    config::DbConfig,
    hooks::{AuthAction, AuthContext, Authorization},
    limits::Limit,
    types::Value,
};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio_util::sync::CancellationToken;

/// Size of a value, of a statement, and of the rows that it returns.
pub const MAX_RESULT: usize = 32 << 20;
/// Memory of SQLite, for caches, sorting and temporary tables.
const MAX_HEAP: usize = 256 << 20;
/// Databases of a task. Each stays open.
const MAX_DATABASES: usize = 32;
/// Longest wait for the lock that another connection holds.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
/// Instructions of SQLite between two checks of the caller: less than a millisecond.
const STEPS: i32 = 10_000;
/// Pragmas that take an argument and concern the application alone.
const PRAGMAS: &str = "application_id case_sensitive_like defer_foreign_keys foreign_key_check foreign_key_list \
    foreign_keys index_info index_list index_xinfo integrity_check optimize quick_check recursive_triggers synchronous \
    table_info table_list table_xinfo user_version wal_checkpoint";

pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// The task that waits for a call.
#[derive(Clone)]
pub struct Caller {
    pub cpu: Arc<TaskCpu>,
    pub gone: CancellationToken,
}

impl Caller {
    /// Does work on a connection at the caller's expense.
    fn run<T>(
        &self,
        connection: &mut Connection,
        work: impl FnOnce(&Connection) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (caller, charged) = (self.clone(), Arc::new(Mutex::new(thread_time())));
        let settle = move || {
            let now = || cpu::since_start(Instant::now());
            let before = std::mem::replace(&mut *charged.lock(), thread_time());
            let spent = charged.lock().saturating_sub(before);
            caller.cpu.charge(spent, now());
            while let Some(pause) = caller
                .cpu
                .pause(now())
                .filter(|_| !caller.gone.is_cancelled())
            {
                std::thread::sleep(pause.min(cpu::DEFAULT_PERIOD));
            }
            caller.gone.is_cancelled()
        };
        connection.progress_handler(STEPS, Some(settle.clone()))?;
        let result = work(connection);
        settle();
        result
    }
}

/// Databases that a task has opened. An idle connection to each keeps its write-ahead log, which the
/// end of every request would otherwise merge.
#[derive(Default)]
pub struct Databases(Mutex<BTreeMap<PathBuf, Connection>>);

impl Databases {
    /// Opens a connection. The first one applies the file `schema`, unless the database has had this
    /// content before.
    pub fn open(
        &self,
        path: &Path,
        schema: Option<&Path>,
        caller: &Caller,
    ) -> Result<Connection, Error> {
        let mut kept = self.0.lock();
        if !kept.contains_key(path) {
            if kept.len() >= MAX_DATABASES {
                return Err(format!("the task has {MAX_DATABASES} databases").into());
            }
            let mut first = connect(path)?;
            if let Some(schema) = schema {
                let applied = caller.run(&mut first, |first| apply(first, schema, path));
                applied.map_err(|error| format!("schema: {error}"))?;
            }
            kept.insert(path.to_owned(), first);
        }
        drop(kept);
        connect(path)
    }
}

fn connect(path: &Path) -> Result<Connection, Error> {
    let mut connection = Connection::open(path)?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    for limit in [Limit::SQLITE_LIMIT_LENGTH, Limit::SQLITE_LIMIT_SQL_LENGTH] {
        connection.set_limit(limit, i32::try_from(MAX_RESULT)?)?;
    }
    connection.execute_batch(&format!(
        "PRAGMA hard_heap_limit={MAX_HEAP}; PRAGMA temp_store=MEMORY; PRAGMA journal_mode=WAL"
    ))?;
    connection.authorizer(Some(authorize))?;
    Ok(connection)
}

fn authorize(context: AuthContext<'_>) -> Authorization {
    let is_allowed = match context.action {
        // `VACUUM` attaches a database without a name, which is in memory. `VACUUM INTO` names a file.
        AuthAction::Attach { filename } => filename.is_empty(),
        AuthAction::Pragma {
            pragma_name: name,
            pragma_value: Some(value),
        } => {
            let is_wal =
                name.eq_ignore_ascii_case("journal_mode") && value.eq_ignore_ascii_case("wal");
            is_wal || PRAGMAS.split(' ').any(|own| own.eq_ignore_ascii_case(name))
        }
        // Also an `ATTACH` whose file is an expression.
        AuthAction::Unknown { .. } => false,
        _ => true,
    };
    match is_allowed {
        true => Authorization::Allow,
        false => Authorization::Deny,
    }
}

fn apply(connection: &Connection, schema: &Path, database: &Path) -> Result<(), Error> {
    let statements = std::fs::read_to_string(schema)?;
    let (record, digest) = (
        database.with_extension("schema"),
        hex::encode(Sha256::digest(&statements)),
    );
    if std::fs::read_to_string(&record).is_ok_and(|applied| applied == digest) {
        return Ok(());
    }
    connection.execute_batch(statements.trim_start_matches('\u{feff}'))?;
    Ok(std::fs::write(record, digest)?)
}

/// Names of the columns, and the rows.
pub type Table = (Vec<String>, Vec<Vec<Value>>);

/// Runs one statement.
pub fn execute(
    connection: &mut Connection,
    sql: &str,
    parameters: Vec<Value>,
    caller: &Caller,
) -> Result<Table, Error> {
    caller.run(connection, |connection| {
        let mut statement = connection.prepare(sql)?;
        let columns: Vec<String> = statement.column_names().map(str::to_owned).collect();
        let mut found = statement.query(rusqlite::params_from_iter(parameters))?;
        let (mut rows, mut size) = (Vec::new(), 0);
        while let Some(row) = found.next()? {
            let values = (0..columns.len()).map(|column| row.get(column));
            let values: Vec<Value> = values.collect::<Result<_, _>>()?;
            size += size_of::<Vec<Value>>() + values.iter().map(size_of_value).sum::<usize>();
            if size > MAX_RESULT {
                return Err(format!("the result is larger than {MAX_RESULT} bytes").into());
            }
            rows.push(values);
        }
        Ok((columns, rows))
    })
}

fn size_of_value(value: &Value) -> usize {
    size_of::<Value>()
        + match value {
            Value::Text(text) => text.len(),
            Value::Blob(bytes) => bytes.len(),
            Value::Null | Value::Integer(_) | Value::Real(_) => 0,
        }
}

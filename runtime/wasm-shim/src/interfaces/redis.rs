//! Spin's `redis`, to a server that the task may reach.

use super::define::{Interface, get, push};
use super::remote::{MAX_ANSWER, Remote};
use crate::{
    guest::ComponentGuest,
    net::{TaskNet, stream::HostStream},
};
use redis::{
    AsyncConnectionConfig, Cmd, ConnectionAddr, ErrorKind, FromRedisValue, IntoConnectionInfo,
    RedisError, Value, aio::MultiplexedConnection, cmd,
};
use std::{io, sync::Arc};
use wasmtime::component::{ComponentType, Lift, Linker, Lower, Resource};

wit! {
    variant Error { InvalidAddress "invalid-address", TooMany "too-many-connections", Type "type-error", Other "other" (String) }
    variant Parameter { Integer "int64" (i64), Binary "binary" (Vec<u8>) }
    variant Item { Nil "nil", Status "status" (String), Integer "int64" (i64), Binary "binary" (Vec<u8>) }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Other(error.to_string())
    }
}

impl From<RedisError> for Error {
    fn from(error: RedisError) -> Self {
        match (error.kind(), error.code()) {
            (ErrorKind::UnexpectedReturnType, _) | (_, Some("WRONGTYPE")) => Self::Type,
            _ => Self::Other(error.to_string()),
        }
    }
}

type Connection = Remote<MultiplexedConnection>;
type Handle = Resource<Connection>;

async fn open(net: Arc<TaskNet>, address: String) -> Result<Connection, Error> {
    // The library has no TLS of its own here, and would refuse that scheme.
    let secure = address
        .strip_prefix("rediss://")
        .map(|rest| format!("redis://{rest}"));
    let info = secure.as_deref().unwrap_or(&address).into_connection_info();
    let info = info.map_err(|_| Error::InvalidAddress)?;
    let ConnectionAddr::Tcp(host, port) = info.addr() else {
        return Err(Error::InvalidAddress);
    };
    let mut stream = HostStream::connect(net, host, *port).await?;
    let budget = stream.budget.clone();
    budget.set(MAX_ANSWER);
    if secure.is_some() {
        stream = stream.encrypt(host.clone(), None).await?;
    }
    // The time limit is that of the guest's request.
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let opening = MultiplexedConnection::new_with_config(info.redis_settings(), stream, config);
    let (client, driver) = Box::pin(opening).await?;
    Ok(Remote::new(client, driver, budget))
}

async fn query<T: FromRedisValue>(connection: Connection, command: Cmd) -> Result<T, Error> {
    let mut client = connection.client.clone();
    Ok(connection.run(command.query_async(&mut client)).await??)
}

/// Lists the plain values of an answer, without the nesting of its arrays.
fn flatten(value: Value, items: &mut Vec<Item>) {
    match value {
        Value::Array(values) | Value::Set(values) => {
            values.into_iter().for_each(|it| flatten(it, items))
        }
        Value::Int(number) => items.push(Item::Integer(number)),
        Value::BulkString(bytes) => items.push(Item::Binary(bytes)),
        Value::SimpleString(text) => items.push(Item::Status(text)),
        Value::Okay => items.push(Item::Status("OK".into())),
        _ => items.push(Item::Nil),
    }
}

async fn execute(
    connection: Connection,
    name: String,
    arguments: Vec<Parameter>,
) -> Result<Vec<Item>, Error> {
    let mut command = cmd(&name);
    for argument in arguments {
        match argument {
            Parameter::Integer(number) => command.arg(number),
            Parameter::Binary(bytes) => command.arg(bytes),
        };
    }
    let mut items = Vec::new();
    flatten(query(connection, command).await?, &mut items);
    Ok(items)
}

fn add<const IS_ASYNC: bool>(
    linker: &mut Linker<ComponentGuest>,
    name: &str,
) -> wasmtime::Result<()> {
    let mut redis = Interface::<IS_ASYNC>::open(linker, name)?;
    // Defines a method that is the command of its name.
    macro_rules! commands {
        ($($name:literal ($($argument:ident: $ty:ty),*) -> $result:ty;)*) => {$(
            redis.function(concat!("[method]connection.", $name), |guest, (own, $($argument),*): (Handle, $($ty),*)| {
                let mut command = cmd($name);
                $(command.arg($argument);)*
                Ok(query::<$result>(get(guest, &own)?, command))
            })?;
        )*};
    }
    redis.resource::<Connection>("connection")?;
    let open = |guest: &mut ComponentGuest, (address,)| Ok(open(guest.net.clone(), address));
    redis.function_with("[static]connection.open", open, push)?;
    commands! {
        "publish" (channel: String, payload: Vec<u8>) -> ();
        "get" (key: String) -> Option<Vec<u8>>;
        "set" (key: String, value: Vec<u8>) -> ();
        "incr" (key: String) -> i64;
        "del" (keys: Vec<String>) -> u32;
        "sadd" (key: String, values: Vec<String>) -> u32;
        "smembers" (key: String) -> Vec<String>;
        "srem" (key: String, values: Vec<String>) -> u32;
    }
    redis.function(
        "[method]connection.execute",
        |guest, (own, name, arguments): (Handle, _, _)| {
            Ok(execute(get(guest, &own)?, name, arguments))
        },
    )
}

pub(super) fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    add::<false>(linker, "fermyon:spin/redis@2.0.0")?;
    add::<true>(linker, "spin:redis/redis@3.0.0")
}

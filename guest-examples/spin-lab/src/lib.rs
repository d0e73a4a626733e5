//! Component of Spin's Rust SDK for tests. The last part of the path names an action, and the body is
//! its argument; an error has status 500. `guest-examples/foreign` has the same in other languages.

mod drafts;

use spin_sdk::experimental::wasi::{
    config::store as config,
    keyvalue::{atomics, batch, store},
};
use spin_sdk::http::{self, IntoResponse, Request, StatusCode, body::IncomingBodyExt};
use spin_sdk::{http_service, key_value, pg, redis, sqlite, variables};
use std::time::Instant;

type Answer = Result<String, Box<dyn std::error::Error>>;

#[http_service]
async fn handle(request: Request) -> impl IntoResponse {
    match act(request).await {
        Ok(text) => (StatusCode::OK, text),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error:?}")),
    }
}

async fn act(request: Request) -> Answer {
    let (head, body) = request.into_parts();
    let argument = String::from_utf8(body.bytes().await?.into())?;
    let (first, rest) = argument.split_once(' ').unwrap_or((&argument, ""));
    match head.uri.path().rsplit('/').next().unwrap_or_default() {
        "variable" => Ok(variables::get(first).await?),
        "config" => Ok(config::get(first)?.ok_or("no such setting")?),
        "env" => Ok(std::env::var(first)?),
        "header" => Ok(head
            .headers
            .get(first)
            .ok_or("no such header")?
            .to_str()?
            .into()),
        "file" => Ok(std::fs::read_to_string(first)?),
        "health" if std::env::var("BROKEN").is_ok() => Err("this version is broken".into()),
        "health" => Ok("well".into()),
        "put" => put(first, rest).await,
        "count" => Ok(atomics::increment(&store::open("default")?, first, 1)?.to_string()),
        "many" => Ok(format!(
            "{:?}",
            batch::get_many(&store::open("default")?, &[first.into(), rest.into()])?
        )),
        "swap" => swap(first),
        "sqlite" => sqlite(&argument).await,
        "postgres" => postgres(&argument).await,
        "redis" => Ok(redis::Connection::open(variables::get("redis").await?)
            .await?
            .incr(first)
            .await?
            .to_string()),
        "blob" => drafts::blob(first, rest),
        "tls" => drafts::tls(first, rest),
        "fetch" => fetch(first, rest).await,
        "again" => fetch("http://self.alt/again", "").await,
        "calls" => calls(first.parse()?, rest).await,
        _ => Err("no such action".into()),
    }
}

/// Sets a value; returns its size as it is read again, and all keys.
async fn put(key: &str, value: &str) -> Answer {
    let store = key_value::Store::open_default().await?;
    store.set(key, value).await?;
    let size = store.get(key).await?.ok_or("the value is gone")?.len();
    let mut keys = store.get_keys().await.collect().await?;
    keys.sort();
    Ok(format!("{size} {}", keys.join(",")))
}

/// Increments a number by compare-and-swap.
fn swap(key: &str) -> Answer {
    let mut cas = atomics::Cas::new(&store::open("default")?, key)?;
    loop {
        let seen = String::from_utf8(cas.current()?.unwrap_or(b"0".into()))?;
        let next = (seen.parse::<u64>()? + 1).to_string();
        match atomics::swap(cas, next.as_bytes()) {
            Ok(()) => return Ok(next),
            Err(atomics::CasError::CasFailed(again)) => cas = again,
            Err(atomics::CasError::StoreError(error)) => return Err(error.into()),
        }
    }
}

/// Returns the texts of the first column.
async fn sqlite(statement: &str) -> Answer {
    let connection = sqlite::Connection::open_default().await?;
    let rows = connection.execute(statement, []).await?.collect().await?;
    let texts: Vec<&str> = rows.iter().filter_map(|row| row.get(0)).collect();
    Ok(texts.join(","))
}

/// Runs a statement whose parameter is 7, and returns all values.
async fn postgres(statement: &str) -> Answer {
    let connection = pg::Connection::open(variables::get("postgres").await?).await?;
    let mut found = connection
        .query(statement, [pg::ParameterValue::Int32(7)])
        .await?;
    let mut values = Vec::new();
    while let Some(row) = found.rows().next().await {
        values.extend(
            row.iter()
                .map(|value| format!("{value:?}").replace("DbValue::", "")),
        );
    }
    found.result().await?;
    Ok(values.join(" "))
}

async fn fetch(url: &str, body: &str) -> Answer {
    let response = http::post(url, body.to_owned()).await?;
    let (head, body) = response.into_parts();
    let text = String::from_utf8(body.bytes().await?.into())?;
    if head.status.is_success() {
        Ok(text)
    } else {
        Err(text.replace(['"', '\\'], "").into())
    }
}

/// Returns the microseconds that one of `count` requests has taken.
async fn calls(count: u32, url: &str) -> Answer {
    let begun = Instant::now();
    for _ in 0..count {
        fetch(url, "").await?;
    }
    Ok((begun.elapsed() / count).as_micros().to_string())
}

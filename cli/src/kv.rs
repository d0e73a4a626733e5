//! `wsw kv`: the key-value stores of the swarm.

use crate::{
    Session,
    args::{Arity, Command, Flag, Matches, common::go},
    client::escape,
    confirm,
    errors::Error,
    format::table::{self, printable},
    output,
    stream::Reader,
    template::Val,
};
use http::Method;
use std::io::Read;
use wsw_api::keyvalue::MAX_SWARM_VALUE;
use wsw_engine_types::{
    human_size::human_size,
    keyvalue::{StoreSummary, StoredKey},
};

/// The bucket that Spin's SDKs open by default.
const DEFAULT_BUCKET: &str = "default";
const BUCKET: &[Flag] = &[
    Flag::string("bucket", "Bucket, by the name that guests open")
        .short('b')
        .default(DEFAULT_BUCKET),
];
const LS: &[Flag] = &[Flag::string(
    "format",
    "Format output using a Go template, or \"json\"",
)];
const RM: &[Flag] =
    &[Flag::boolean("force", "Do not prompt before the removal of a whole store").short('f')];

pub const KV: &[Command] = &[
    Command::leaf(
        "get",
        "[OPTIONS] STORE KEY",
        "Print a value",
        Arity::Exact(2),
        go!(get),
    )
    .flags(&[BUCKET]),
    Command::leaf(
        "ls",
        "[OPTIONS] [STORE]",
        "List the stores, or the keys of one",
        Arity::AtMost(1),
        go!(ls),
    )
    .flags(&[LS]),
    Command::leaf(
        "rm",
        "[OPTIONS] STORE [KEY...]",
        "Remove values, or a whole store",
        Arity::AtLeast(1),
        go!(rm),
    )
    .flags(&[BUCKET, RM]),
    Command::leaf(
        "set",
        "[OPTIONS] STORE KEY VALUE|-",
        "Set a value; - reads it from standard input",
        Arity::Exact(3),
        go!(set),
    )
    .flags(&[BUCKET]),
];

const STORES: table::Columns = table::Columns {
    default: "{{.Name}}\t{{.Keys}}\t{{.Size}}",
    titles: &[("Name", "STORE"), ("Keys", "KEYS"), ("Size", "SIZE")],
    raw: "name: {{.Name}}\n",
};
const KEYS: table::Columns = table::Columns {
    default: "{{.Bucket}}\t{{.Key}}\t{{.Size}}",
    titles: &[("Bucket", "BUCKET"), ("Key", "KEY"), ("Size", "SIZE")],
    raw: "bucket: {{.Bucket}}\nkey: {{.Key}}\n",
};

fn store_path(store: &str) -> String {
    format!("/wsw/kv/{}", escape(store))
}

/// Path and query of a value in the store that the first argument names.
fn value_path(matches: &Matches, key: &str) -> (String, [(&'static str, String); 2]) {
    let bucket = matches.text("bucket").unwrap_or(DEFAULT_BUCKET);
    let query = [("bucket", bucket.to_owned()), ("key", key.to_owned())];
    (store_path(&matches.args[0]) + "/value", query)
}

async fn ls(session: Session, matches: Matches) -> Result<(), Error> {
    let size = |bytes: u64| ("Size", Val::from(human_size(bytes as f64)));
    let (columns, rows): (_, Vec<Val>) = match matches.args.first() {
        None => {
            let stores: Vec<StoreSummary> = session.client.get("/wsw/kv", &[]).await?;
            let row = |store: &StoreSummary| {
                let keys = ("Keys", Val::from(store.keys.to_string()));
                Val::row(
                    "store",
                    [keys, ("Name", printable(&store.name)), size(store.size)],
                )
            };
            (&STORES, stores.iter().map(row).collect())
        }
        Some(store) => {
            let keys: Vec<StoredKey> = session.client.get(&store_path(store), &[]).await?;
            let row = |own: &StoredKey| {
                let bucket = ("Bucket", printable(&own.bucket));
                Val::row(
                    "key",
                    [bucket, ("Key", printable(&own.key)), size(own.size)],
                )
            };
            (&KEYS, keys.iter().map(row).collect())
        }
    };
    let format = table::choose(matches.text("format"), false, columns);
    output::print(&table::render(&format, columns, &rows)?)
}

async fn get(session: Session, matches: Matches) -> Result<(), Error> {
    let (path, query) = value_path(&matches, &matches.args[1]);
    let answer = session.client.stream(Method::GET, &path, &query, None);
    let mut reader = Reader::new(answer.await?.into_body());
    while let Some(piece) = reader.chunk().await? {
        output::bytes(&piece)?;
    }
    if output::stdout_is_terminal() {
        output::line("")?;
    }
    Ok(())
}

async fn set(session: Session, matches: Matches) -> Result<(), Error> {
    let mut value = matches.args[2].clone().into_bytes();
    if value == b"-" {
        value.clear();
        let mut input = std::io::stdin().take(MAX_SWARM_VALUE as u64 + 1);
        input.read_to_end(&mut value)?;
    }
    if value.len() > MAX_SWARM_VALUE {
        return Err(Error::Plain(format!(
            "a value is larger than {MAX_SWARM_VALUE} bytes"
        )));
    }
    let (path, query) = value_path(&matches, &matches.args[1]);
    let content = Some(("application/octet-stream", value.into()));
    let answer = session.client.stream(Method::PUT, &path, &query, content);
    answer.await.map(drop)
}

async fn rm(session: Session, matches: Matches) -> Result<(), Error> {
    let (store, keys) = (&matches.args[0], &matches.args[1..]);
    if keys.is_empty() {
        if matches.changed("bucket") {
            return Err(Error::plain("--bucket: name the keys to remove from it"));
        }
        if !matches.on("force") {
            confirm::require(&format!(
                "This will remove all values of the store {store}."
            ))?;
        }
        session.client.delete(&store_path(store), &[]).await?;
        return output::line(store);
    }
    let mut errors = Vec::new();
    for key in keys {
        let (path, query) = value_path(&matches, key);
        match session.client.delete(&path, &query).await {
            Ok(_) => output::line(key)?,
            Err(error) => errors.push(error),
        }
    }
    Error::join(errors)
}

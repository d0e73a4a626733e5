//! `build`: sends the context to the daemon and shows its steps.

pub mod context;
mod flags;

use std::{collections::BTreeMap, io::Read};

use http::Method;
use serde_json::{Value, json};

pub use flags::BUILD;

use self::context::Context;
use super::progress::{self, Destination};
use crate::{
    Session,
    args::{Matches, ulimit},
    credentials,
    errors::{Error, os_text},
    output,
    request::part,
    upload::{self, Body, TAR},
};

/// Prefixes of contexts that the daemon fetches by itself.
const REMOTE: [&str; 6] = [
    "http://",
    "https://",
    "git://",
    "git@",
    "ssh://",
    "github.com/",
];
/// First bytes of a tar archive's type, and where they are.
const USTAR: &[u8] = b"ustar";
const USTAR_AT: usize = 257;

pub fn is_remote(context: &str) -> bool {
    REMOTE.iter().any(|prefix| context.starts_with(prefix))
}

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let given = matches.args.first().map(String::as_str).unwrap_or_default();
    let file = matches.text_or("file", "");
    if given == "-" && file == "-" {
        return Err(Error::plain(
            "invalid argument: can't use stdin for both build context and dockerfile",
        ));
    }
    let mut query = query(&matches)?;
    let (packing, body) = if is_remote(given) {
        query.push(("remote", given.to_owned()));
        query.push(("dockerfile", file.to_owned()));
        (None, upload::read(tokio::io::empty()))
    } else if given == "-" {
        (None, from_stdin(&mut query, file)?)
    } else {
        let context = Context::open(given, file).map_err(Error::Plain)?;
        query.push(("dockerfile", context.dockerfile.clone()));
        let (packing, body) = upload::written(move |out| context.pack(out));
        (Some(packing), body)
    };
    let query: Vec<_> = query
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .collect();
    let headers = [credentials::all()];
    let answer = session
        .client
        .upload_with(Method::POST, "/build", &query, &headers, TAR, body)
        .await;
    // A failed packing breaks the request, too, and is the reason for that.
    if let (Err(_), Some(packing)) = (&answer, packing)
        && let Ok(Err(error)) = packing.await
        && error.kind() != std::io::ErrorKind::BrokenPipe
    {
        return Err(context::failed(&error));
    }
    let quiet = matches.on("quiet");
    let mut id = String::new();
    progress::show_at(answer?, quiet, Destination::Output, |message| {
        // A quiet build also says its result as text.
        let line = message.stream().trim();
        for found in [message.aux().id(), line] {
            if found.starts_with("sha256:") {
                found.clone_into(&mut id);
            }
        }
    })
    .await?;
    if quiet {
        output::line(&id)?;
    }
    match matches.text("iidfile").filter(|path| !path.is_empty()) {
        Some(path) => std::fs::write(path, &id)
            .map_err(|error| Error::Plain(format!("open {path}: {}", os_text(&error)))),
        None => Ok(()),
    }
}

/// Reads an archive or a single Dockerfile from standard input.
fn from_stdin(query: &mut Vec<(&'static str, String)>, file: &str) -> Result<Body, Error> {
    let mut start = Vec::new();
    std::io::stdin()
        .take((USTAR_AT + USTAR.len()) as u64)
        .read_to_end(&mut start)?;
    let is_archive =
        start.get(USTAR_AT..) == Some(USTAR) || wsw_archive::Compression::detect(&start).is_some();
    if is_archive {
        query.push(("dockerfile", file.to_owned()));
        let whole = tokio::io::AsyncReadExt::chain(std::io::Cursor::new(start), tokio::io::stdin());
        return Ok(upload::read(whole));
    }
    std::io::stdin().read_to_end(&mut start)?;
    let mut archive = tar::Builder::new(Vec::new());
    context::append(&mut archive, context::DOCKERFILE, &start)?;
    query.push(("dockerfile", context::DOCKERFILE.to_owned()));
    Ok(upload::read(std::io::Cursor::new(archive.into_inner()?)))
}

/// Parameters of `POST /build`; empty ones are not sent.
fn query(matches: &Matches) -> Result<Vec<(&'static str, String)>, Error> {
    let mut query = vec![("version", "1".to_owned())];
    for tag in matches.list("tag") {
        query.push(("t", tag.clone()));
    }
    for host in matches.list("add-host") {
        let host = crate::args::values::extra_host(host).map_err(Error::Plain)?;
        query.push(("extrahosts", host));
    }
    for (name, flag) in [
        ("cgroupparent", "cgroup-parent"),
        ("cpusetcpus", "cpuset-cpus"),
        ("cpusetmems", "cpuset-mems"),
        ("isolation", "isolation"),
        ("networkmode", "network"),
        ("target", "target"),
    ] {
        query.push((name, matches.text_or(flag, "").to_owned()));
    }
    query.push(("platform", matches.text_or("platform", "").to_lowercase()));
    for (name, flag) in [
        ("forcerm", "force-rm"),
        ("nocache", "no-cache"),
        ("pull", "pull"),
        ("q", "quiet"),
    ] {
        if matches.on(flag) {
            query.push((name, "1".to_owned()));
        }
    }
    if matches.changed("rm") && !matches.on("rm") {
        query.push(("rm", "0".to_owned()));
    }
    let sizes = [
        ("memory", matches.bytes("memory")),
        ("memswap", Some(matches.swap())),
        ("shmsize", matches.bytes("shm-size")),
        ("cpuperiod", matches.int("cpu-period")),
        ("cpuquota", matches.int("cpu-quota")),
        ("cpushares", matches.int("cpu-shares")),
    ];
    let set = sizes
        .into_iter()
        .filter(|(_, value)| value.is_some_and(|value| value != 0));
    query.extend(set.map(|(name, value)| (name, value.unwrap_or_default().to_string())));
    let mut ulimits = Vec::new();
    for limit in matches.list("ulimit") {
        ulimits.push(part(&ulimit::parse(limit).map_err(Error::Plain)?));
    }
    let separated = |flag: &str| -> Vec<String> {
        let values = matches.list(flag).iter().flat_map(|value| value.split(','));
        values.map(str::to_owned).collect()
    };
    for (name, value) in [
        ("buildargs", json!(arguments(matches.list("build-arg")))),
        ("labels", json!(labels(matches.list("label")))),
        ("ulimits", json!(ulimits)),
        ("cachefrom", json!(separated("cache-from"))),
        ("securityopt", json!(separated("security-opt"))),
    ] {
        if value != json!({}) && value != json!([]) {
            query.push((name, value.to_string()));
        }
    }
    Ok(query)
}

/// Build arguments; one without a value has the client's, or null for the Dockerfile's default.
fn arguments(given: &[String]) -> BTreeMap<String, Value> {
    let argument = |text: &String| match text.split_once('=') {
        Some((name, value)) => (name.to_owned(), json!(value)),
        None => (text.clone(), json!(std::env::var(text).ok())),
    };
    given.iter().map(argument).collect()
}

fn labels(given: &[String]) -> BTreeMap<&str, &str> {
    given
        .iter()
        .map(|text| text.split_once('=').unwrap_or((text, "")))
        .collect()
}

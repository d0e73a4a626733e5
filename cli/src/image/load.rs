//! `image load`: uploads an archive and prints the daemon's messages.

use bytes::Bytes;
use http::Method;
use hyper::body::Incoming;
use serde_json::Value;
use std::time::Duration;
use wsw_engine_types::image::Line;

use crate::{
    Session,
    args::Matches,
    errors::{Error, os_text},
    output,
    stream::Reader,
    upload::{self, TAR},
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let quiet = matches.on("quiet") || !output::stdout_is_terminal();
    let mut query = vec![("quiet", if quiet { "1" } else { "0" }.to_owned())];
    if let Some(platform) = matches
        .text("platform")
        .filter(|platform| !platform.is_empty())
    {
        query.push(("platform", platform_json(platform).to_string()));
    }
    let answer = match matches.text("input").filter(|path| !path.is_empty()) {
        Some(path) => {
            let opened = tokio::fs::File::open(path).await;
            send(
                &session,
                &query,
                opened
                    .map_err(|error| Error::Plain(format!("open {path}: {}", os_text(&error))))?,
            )
            .await?
        }
        None if std::io::IsTerminal::is_terminal(&std::io::stdin()) => {
            return Err(Error::plain(
                "requested load from stdin, but stdin is empty",
            ));
        }
        None => send(&session, &query, tokio::io::stdin()).await?,
    };
    show(answer, true).await
}

async fn send(
    session: &Session,
    query: &[(&str, String)],
    source: impl tokio::io::AsyncRead + Send + 'static,
) -> Result<http::Response<Incoming>, Error> {
    session
        .client
        .upload(
            Method::POST,
            "/images/load",
            query,
            TAR,
            upload::read(source),
        )
        .await
}

/// Loads an archive with WebAssembly from memory. A terminal shows how long the daemon has been compiling.
pub async fn bytes(session: &Session, archive: Bytes) -> Result<(), Error> {
    let load = async {
        let (query, body) = ([("quiet", "1".into())], Some((TAR, archive)));
        let answer = (session.client).stream(Method::POST, "/images/load", &query, body);
        show(answer.await?, false).await
    };
    let mut seconds = 0;
    let count = async {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            seconds += 1;
            output::print_error(&format!("\rCompiling WebAssembly: {seconds} s"));
        }
    };
    let loaded = tokio::select! {
        loaded = load => loaded,
        never = count, if output::stderr_is_terminal() => never,
    };
    if seconds > 0 {
        output::print_error("\n");
    }
    loaded
}

/// Prints the messages; an error among them becomes the command's error.
async fn show(answer: http::Response<Incoming>, prints: bool) -> Result<(), Error> {
    let is_json = answer
        .headers()
        .get("content-type")
        .and_then(|kind| kind.to_str().ok())
        .is_some_and(|kind| kind.contains("json"));
    let mut reader = Reader::new(answer.into_body());
    if !is_json {
        while let Some(chunk) = reader.chunk().await? {
            if prints {
                output::print(&String::from_utf8_lossy(&chunk))?;
            }
        }
        return Ok(());
    }
    while let Some(message) = reader.message::<Line>().await? {
        if let Some(error) = message.failure() {
            return Err(Error::Plain(error.to_owned()));
        }
        let (stream, status, id) = (message.stream(), message.status(), message.id());
        match (prints, stream, &message.detail) {
            (false, ..) => {}
            (_, "", Some(_)) if !output::stdout_is_terminal() => {}
            (_, "", _) if id.is_empty() => output::line(status)?,
            (_, "", _) => output::line(&format!("{id}: {status}"))?,
            (_, stream, _) => output::print(stream)?,
        }
    }
    Ok(())
}

/// Converts `os[/arch[/variant]]` to the API's platform object.
pub fn platform_json(text: &str) -> Value {
    let mut parts = text.splitn(3, '/');
    let mut platform = serde_json::Map::new();
    for key in ["os", "architecture", "variant"] {
        if let Some(part) = parts.next() {
            platform.insert(key.into(), part.into());
        }
    }
    Value::Object(platform)
}

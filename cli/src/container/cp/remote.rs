//! The container's side of a copy: describes paths, receives and sends archives.

use base64::Engine;
use http::{HeaderMap, Method};
use hyper::body::Incoming;
use wsw_engine_types::{Decode, container::PathStat};

use crate::{
    Session,
    client::escape,
    errors::Error,
    output,
    stream::Reader,
    upload::{Body, TAR},
};

const STAT: &str = "x-docker-container-path-stat";
/// Bits of Go's file modes.
const DIRECTORY: u64 = 1 << 31;
const LINK: u64 = 1 << 27;
const DEVICE: u64 = 1 << 26;

/// Description of a path in the container.
pub struct Stat {
    mode: u64,
    pub link_target: String,
}

impl Stat {
    pub fn is_directory(&self) -> bool {
        self.mode & DIRECTORY != 0
    }
    pub fn is_link(&self) -> bool {
        self.mode & LINK != 0
    }
    pub fn is_device(&self) -> bool {
        self.mode & DEVICE != 0
    }

    fn read(headers: &HeaderMap) -> Result<Stat, Error> {
        let wrong = |why: &str| {
            Error::Plain(format!(
                "unable to decode container path stat header: {why}"
            ))
        };
        let encoded = headers.get(STAT).ok_or_else(|| wrong("EOF"))?;
        let decoded = base64::engine::general_purpose::STANDARD
            .decode(encoded)
            .map_err(|error| wrong(&error.to_string()))?;
        let found = serde_json::from_slice(&decoded)
            .map(PathStat::decode)
            .map_err(|error| wrong(&error.to_string()))?;
        Ok(Stat {
            mode: found.mode(),
            link_target: found.link_target().to_owned(),
        })
    }
}

fn route(container: &str) -> String {
    format!("/containers/{}/archive", escape(container))
}

pub async fn stat(session: &Session, container: &str, path: &str) -> Result<Stat, Error> {
    let answer = session
        .client
        .stream(
            Method::HEAD,
            &route(container),
            &[("path", path.to_owned())],
            None,
        )
        .await?;
    Stat::read(answer.headers())
}

pub async fn archive(
    session: &Session,
    container: &str,
    path: &str,
) -> Result<(Stat, Incoming), Error> {
    let answer = session
        .client
        .stream(
            Method::GET,
            &route(container),
            &[("path", path.to_owned())],
            None,
        )
        .await?;
    let stat = Stat::read(answer.headers()).map_err(|error| {
        Error::Plain(format!(
            "unable to get resource stat from response: {error}"
        ))
    })?;
    Ok((stat, answer.into_body()))
}

/// Writes the archive to standard output.
pub async fn print(body: Incoming) -> Result<(), Error> {
    let mut reader = Reader::new(body);
    while let Some(chunk) = reader.chunk().await? {
        output::bytes(&chunk)?;
    }
    Ok(())
}

pub async fn extract(
    session: &Session,
    container: &str,
    directory: &str,
    archive: bool,
    body: Body,
) -> Result<(), Error> {
    let mut query = vec![
        ("path", directory.to_owned()),
        ("noOverwriteDirNonDir", "true".to_owned()),
    ];
    if archive {
        query.push(("copyUIDGID", "true".to_owned()));
    }
    session
        .client
        .upload(Method::PUT, &route(container), &query, TAR, body)
        .await
        .map(drop)
}

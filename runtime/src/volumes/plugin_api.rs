//! Docker's protocol for volume plugins: JSON in HTTP requests over a Unix socket.
//!
//! Owns: the calls, which are blocking. Only those that change nothing have a time limit.

use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";
/// Size of an answer: a list of 100,000 volumes.
const MAX_ANSWER: u64 = 64 << 20;
const MAX_HEADERS: usize = 64;
/// Wait for the answer to a question.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(5);

/// A running plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub socket: PathBuf,
    /// For a plugin in a container: the directory of its mounts as it sees it, and as the node does.
    pub mounts: Option<(PathBuf, PathBuf)>,
}

/// Fields of all answers.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Answer {
    err: String,
    implements: Vec<String>,
    mountpoint: PathBuf,
    volumes: Vec<Listed>,
    volume: Option<Listed>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Listed {
    name: String,
}

impl Endpoint {
    /// Greets the plugin, and returns the kinds that it implements.
    pub fn activate(&self) -> Result<Vec<String>, String> {
        Ok(self
            .call("Plugin.Activate", &json!({}), Some(QUESTION_TIMEOUT))?
            .implements)
    }

    pub(super) fn list(&self) -> Result<Vec<String>, String> {
        let answer = self.call("VolumeDriver.List", &json!({}), Some(QUESTION_TIMEOUT))?;
        Ok(answer
            .volumes
            .into_iter()
            .map(|listed| listed.name)
            .collect())
    }

    fn has(&self, name: &str) -> bool {
        self.call("VolumeDriver.Get", &json!({"Name": name}), None)
            .is_ok_and(|answer| answer.volume.is_some())
    }

    /// Creates a volume, unless the plugin has it.
    pub(super) fn create(
        &self,
        name: &str,
        options: &BTreeMap<String, String>,
    ) -> Result<(), String> {
        if self.has(name) {
            return Ok(());
        }
        self.call(
            "VolumeDriver.Create",
            &json!({"Name": name, "Opts": options}),
            None,
        )
        .map(drop)
    }

    /// Removes a volume, if the plugin has it.
    pub(super) fn remove(&self, name: &str) -> Result<(), String> {
        let removed = self.call("VolumeDriver.Remove", &json!({"Name": name}), None);
        let is_gone = || {
            self.list()
                .is_ok_and(|all| !all.iter().any(|own| own == name))
        };
        removed
            .map(drop)
            .or_else(|why| is_gone().then_some(()).ok_or(why))
    }

    /// Mounts a volume for a user, and returns its directory on the node.
    pub(super) fn mount(&self, name: &str, user: &str) -> Result<PathBuf, String> {
        let path = self
            .call(
                "VolumeDriver.Mount",
                &json!({"Name": name, "ID": user}),
                None,
            )?
            .mountpoint;
        let is_plain =
            path.is_absolute() && path.components().all(|part| part != Component::ParentDir);
        let (inside, outside) = match &self.mounts {
            Some((inside, outside)) => (inside.as_path(), outside.as_path()),
            None => (Path::new("/"), Path::new("/")),
        };
        match path.strip_prefix(inside) {
            Ok(rest) if is_plain && inside.is_absolute() => Ok(outside.join(rest)),
            _ => Err(format!(
                "the plugin has mounted it at {path:?}, which the node cannot reach"
            )),
        }
    }

    pub(super) fn unmount(&self, name: &str, user: &str) -> Result<(), String> {
        self.call(
            "VolumeDriver.Unmount",
            &json!({"Name": name, "ID": user}),
            None,
        )
        .map(drop)
    }

    fn call(&self, method: &str, body: &Value, limit: Option<Duration>) -> Result<Answer, String> {
        let exchange = || {
            let (mut stream, body) = (UnixStream::connect(&self.socket)?, body.to_string());
            stream.set_read_timeout(limit)?;
            let request = format!(
                "POST /{method} HTTP/1.1\r\nConnection: close\r\nHost: plugin\r\nAccept: {MEDIA_TYPE}\r\nContent-Type: {MEDIA_TYPE}\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(request.as_bytes())?;
            receive(stream.take(MAX_ANSWER))
        };
        let answer =
            exchange().map_err(|error: io::Error| format!("{}: {error}", self.socket.display()));
        answer
            .and_then(|(code, body)| read(code, &body))
            .map_err(|why| format!("{method}: {}", wsw_api::volume::cut(&why)))
    }
}

/// Reads a response, and returns its status and body. A plugin need not close the connection.
fn receive(stream: impl Read) -> io::Result<(u16, Vec<u8>)> {
    let not_http = || io::Error::other("the plugin's answer is not HTTP");
    let (mut stream, mut head) = (BufReader::new(stream), Vec::new());
    while stream.read_until(b'\n', &mut head)? > b"\r\n".len() {}
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut response = httparse::Response::new(&mut headers);
    if !response
        .parse(&head)
        .is_ok_and(|parsed| parsed.is_complete())
    {
        return Err(not_http());
    }
    let header = |name: &str| {
        let found = response
            .headers
            .iter()
            .find(|it| it.name.eq_ignore_ascii_case(name));
        str::from_utf8(found?.value).ok()
    };
    let mut body = Vec::new();
    if header("transfer-encoding").is_none() {
        let length = header("content-length").and_then(|it| it.parse().ok());
        stream
            .take(length.unwrap_or(u64::MAX))
            .read_to_end(&mut body)?;
    } else {
        loop {
            let mut line = Vec::new();
            stream.read_until(b'\n', &mut line)?;
            match httparse::parse_chunk_size(&line) {
                Ok(httparse::Status::Complete((_, 0))) => break,
                Ok(httparse::Status::Complete((_, size))) => {
                    (&mut stream).take(size).read_to_end(&mut body)?
                }
                _ => return Err(not_http()),
            };
            stream.read_until(b'\n', &mut line)?;
        }
    }
    Ok((response.code.unwrap_or_default(), body))
}

/// Reads the first JSON value of a body, as dockerd does.
fn read(code: u16, body: &[u8]) -> Result<Answer, String> {
    let mut values = serde_json::Deserializer::from_slice(body).into_iter::<IgnoredAny>();
    values.next();
    let first = body.get(..values.byte_offset()).unwrap_or_default();
    match (
        wsw_gojson::from_slice::<Option<Answer>>(first).map(Option::unwrap_or_default),
        code,
    ) {
        (Ok(answer), _) if !answer.err.is_empty() => Err(answer.err),
        (Ok(answer), 200) => Ok(answer),
        _ => Err(format!(
            "status {code}: {}",
            String::from_utf8_lossy(body.trim_ascii())
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_an_error_unless_it_is_none() {
        for (text, error) in [
            ("HTTP/1.0 200 OK\r\n\r\n", Some("status 200: ")),
            ("HTTP/1.0 200 OK\r\n\r\nnull", None),
            ("HTTP/1.0 200 OK\r\n\r\n{}\n{\"Err\":\"second\"}", None),
            (
                "HTTP/1.1 500 No\r\nContent-Length: 2\r\n\r\nno more",
                Some("status 500: no"),
            ),
            (
                "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n7\r\n{\"Err\":\r\n4\r\n\"x\"}\r\n0\r\n",
                Some("x"),
            ),
            (
                "HTTP/1.0 200 OK\r\n\r\n{\"err\":null,\"Volumes\":null}\n",
                None,
            ),
            ("HTTP/1.0 200 OK\r\n\r\n{\"Err\":\"full\"}", Some("full")),
            (
                "HTTP/1.0 404 No\r\n\r\nnot found",
                Some("status 404: not found"),
            ),
            (
                "HTTP/1.0 200 OK\r\n\r\n{\"Mountpoint\":",
                Some("status 200: {\"Mountpoint\":"),
            ),
            ("", Some("the plugin's answer is not HTTP")),
        ] {
            let received = receive(text.as_bytes()).map_err(|error| error.to_string());
            assert_eq!(
                received
                    .and_then(|(code, body)| read(code, &body))
                    .err()
                    .as_deref(),
                error,
                "{text}"
            );
        }
    }
}

//! The files of contexts, in the directory and format of docker's client.
//!
//! Invariant: a context exists once its `meta.json` does, so that file is written last and removed first.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use wsw_gojson::field;

use crate::{
    client::TlsFiles,
    errors::{Error, os_text},
    json::text,
    settings, text_file,
};

/// Name of the context without files: the environment decides.
pub const DEFAULT: &str = "default";
pub(super) const META: &str = "meta.json";

/// Address of a context's daemon.
#[derive(Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub host: String,
    pub tls: Option<TlsFiles>,
}

/// Content of a context.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Context {
    pub host: String,
    pub description: String,
    pub is_unverified: bool,
    pub keys: Keys,
}

/// PEM; empty for a file that a context does not have.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Keys {
    pub authority: String,
    pub certificate: String,
    pub key: String,
}

impl Keys {
    pub(super) fn files(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let texts = [&self.authority, &self.certificate, &self.key].map(String::as_str);
        let files = ["ca.pem", "cert.pem", "key.pem"].into_iter().zip(texts);
        files.filter(|(_, text)| !text.is_empty())
    }
}

/// Directories of one context.
struct Place {
    meta: PathBuf,
    tls: PathBuf,
}

impl Place {
    fn of(directory: &Path, name: &str) -> Self {
        let digest = Sha256::digest(name);
        let id: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
        Self {
            meta: directory.join("meta").join(&id),
            tls: directory.join("tls").join(&id),
        }
    }
}

fn directory() -> PathBuf {
    let beside = |file: PathBuf| Some(file.parent()?.join("contexts"));
    settings::path().and_then(beside).unwrap_or_default()
}

impl Context {
    /// Reads `meta.json`, which has the name and no keys.
    pub(super) fn from_meta(content: &[u8]) -> Result<(String, Self), String> {
        let found: Value = wsw_gojson::from_slice(content).map_err(|error| error.to_string())?;
        let endpoint = &field(&found, "Endpoints")["docker"];
        let context = Self {
            host: text(field(endpoint, "Host")).to_owned(),
            description: text(field(field(&found, "Metadata"), "Description")).to_owned(),
            is_unverified: field(endpoint, "SkipTLSVerify").as_bool().unwrap_or(false),
            keys: Keys::default(),
        };
        match context.host.is_empty() {
            true => Err("it names no docker endpoint".into()),
            false => Ok((text(field(&found, "Name")).to_owned(), context)),
        }
    }

    pub(super) fn meta(&self, name: &str) -> String {
        let meta = json!({
            "Name": name,
            "Metadata": {"Description": self.description},
            "Endpoints": {"docker": {"Host": self.host, "SkipTLSVerify": self.is_unverified}},
        });
        meta.to_string()
    }

    /// Refuses a name that docker would, and that of an existing context unless its description begins with
    /// `replaces`.
    pub fn check_name(name: &str, replaces: Option<&str>) -> Result<(), Error> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.+-".contains(c);
        let begins_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
        let is_replaced = |content: &[u8]| {
            let known = Self::from_meta(content).ok().zip(replaces);
            known.is_some_and(|((_, it), start)| it.description.starts_with(start))
        };
        let why = match fs::read(Place::of(&directory(), name).meta.join(META)) {
            _ if name == DEFAULT => "is reserved".into(),
            _ if name.len() < 2 || !begins_well || !name.chars().all(is_allowed) => {
                "has an invalid name: use two or more letters, digits and _.+-".into()
            }
            _ if settings::path().is_none() => "has no place: set HOME or DOCKER_CONFIG".into(),
            Ok(content) if !is_replaced(&content) => {
                format!("already exists; to remove it: wsw context rm {name}")
            }
            _ => return Ok(()),
        };
        Err(Error::Plain(format!("context {name:?} {why}")))
    }

    /// Stores it, in place of one with this name.
    pub fn save(&self, name: &str) -> Result<(), Error> {
        let place = Place::of(&directory(), name);
        let write = || {
            if self.keys.key.is_empty() {
                remove_all(&place.tls)?;
            }
            for (file, text) in self.keys.files() {
                text_file::replace(&place.tls.join("docker").join(file), text.as_bytes())?;
            }
            text_file::replace(&place.meta.join(META), self.meta(name).as_bytes())
        };
        write().map_err(|error| failed(name, &error))
    }
}

fn failed(name: &str, error: &io::Error) -> Error {
    let (directory, why) = (directory(), os_text(error));
    Error::Plain(format!(
        "context {name:?} in {}: {why}",
        directory.display()
    ))
}

fn remove_all(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

pub(super) fn remove(name: &str) -> Result<(), Error> {
    let place = Place::of(&directory(), name);
    if !place.meta.join(META).exists() {
        return Err(Error::Plain(format!("context {name:?} does not exist")));
    }
    if settings::text("currentContext") == name {
        return Err(Error::Plain(format!(
            "context {name:?} is the current one of docker; first run: docker context use default"
        )));
    }
    let removed = remove_all(&place.meta).and_then(|()| remove_all(&place.tls));
    removed.map_err(|error| failed(name, &error))
}

/// Returns the contexts that can be read, by their names.
pub(super) fn list() -> Vec<(String, Context)> {
    let entries = fs::read_dir(directory().join("meta")).into_iter().flatten();
    let files = entries.filter_map(|entry| fs::read(entry.ok()?.path().join(META)).ok());
    let mut all = Vec::from_iter(files.filter_map(|it| Context::from_meta(&it).ok()));
    all.sort_by(|a, b| a.0.cmp(&b.0));
    all
}

/// Finds a context by its name.
pub fn find(name: &str) -> Result<Endpoint, Error> {
    read(&directory(), name)
}

fn read(directory: &Path, name: &str) -> Result<Endpoint, Error> {
    let failed = |why: &str| {
        Error::Plain(format!(
            "Failed to initialize: unable to resolve docker endpoint: context {name:?}: {why}"
        ))
    };
    let place = Place::of(directory, name);
    let file = place.meta.join(META);
    let content = fs::read(&file).map_err(|error| {
        let (file, why) = (file.display(), os_text(&error));
        failed(&format!("context not found: open {file}: {why}"))
    })?;
    let (_, context) = Context::from_meta(&content).map_err(|why| failed(&why))?;
    let tls = tls(&place.tls.join("docker"), context.is_unverified);
    if !context.is_unverified && tls.as_ref().is_some_and(|files| files.ca.is_none()) {
        return Err(failed("it has no certificate of an authority (ca.pem)"));
    }
    Ok(Endpoint {
        host: context.host,
        tls,
    })
}

fn tls(directory: &Path, is_unverified: bool) -> Option<TlsFiles> {
    let file = |name: &str| -> Option<PathBuf> {
        let path = directory.join(name);
        path.is_file().then_some(path)
    };
    let files = TlsFiles {
        ca: file("ca.pem").filter(|_| !is_unverified),
        identity: file("cert.pem").zip(file("key.pem")),
    };
    (is_unverified || files != TlsFiles::default()).then_some(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_files_of_docker() {
        let directory = tempfile::tempdir().unwrap();
        let missing = read(directory.path(), "far").unwrap_err().to_string();
        assert!(missing.contains("context \"far\": context not found"));
        // SHA-256 of the name.
        let id = "512eea46ceb3921dff4363c7069d89d4964d1d9fccaa0f411851a7aa60a5c868";
        let meta = directory.path().join("meta").join(id);
        std::fs::create_dir_all(&meta).unwrap();
        let text = r#"{"Name":"far","Metadata":{},"Endpoints":{"docker":{"Host":"tcp://far.test:2376","SkipTLSVerify":false}}}"#;
        std::fs::write(meta.join("meta.json"), text).unwrap();
        let found = read(directory.path(), "far").unwrap();
        assert_eq!(found.host, "tcp://far.test:2376");
        assert_eq!(found.tls, None);
        let certificates = directory.path().join("tls").join(id).join("docker");
        std::fs::create_dir_all(&certificates).unwrap();
        std::fs::write(certificates.join("ca.pem"), "").unwrap();
        let tls = read(directory.path(), "far").unwrap().tls.unwrap();
        assert_eq!(tls.ca, Some(certificates.join("ca.pem")));
    }
}

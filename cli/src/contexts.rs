//! Contexts of docker's client (`docker context create`): named addresses of daemons with their
//! certificates.
//!
//! Reads the files that docker writes, and never changes them.

use std::path::{Path, PathBuf};

use serde_json::Value;
use sha2::{Digest, Sha256};
use wsw_gojson::field;

use super::{client::TlsFiles, errors::Error, json::text, settings};

/// Name of the context without files: the environment decides.
pub const DEFAULT: &str = "default";

/// Address of a context's daemon.
#[derive(Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub host: String,
    pub tls: Option<TlsFiles>,
}

/// Finds a context by its name.
pub fn find(name: &str) -> Result<Endpoint, Error> {
    let directory = settings::path()
        .and_then(|file| Some(file.parent()?.join("contexts")))
        .unwrap_or_default();
    read(&directory, name)
}

fn read(directory: &Path, name: &str) -> Result<Endpoint, Error> {
    let failed = |why: &dyn std::fmt::Display| {
        Error::Plain(format!(
            "Failed to initialize: unable to resolve docker endpoint: context {name:?}: {why}"
        ))
    };
    let id: String = Sha256::digest(name)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    let file = directory.join("meta").join(&id).join("meta.json");
    let content = std::fs::read(&file).map_err(|error| {
        failed(&format!(
            "context not found: open {}: {}",
            file.display(),
            super::errors::os_text(&error)
        ))
    })?;
    let found: Value = wsw_gojson::from_slice(&content).map_err(|error| failed(&error))?;
    let endpoint = &field(&found, "Endpoints")["docker"];
    let host = text(field(endpoint, "Host"));
    if host.is_empty() {
        return Err(failed(&"it names no docker endpoint"));
    }
    let is_unverified = field(endpoint, "SkipTLSVerify").as_bool().unwrap_or(false);
    let tls = tls(
        &directory.join("tls").join(&id).join("docker"),
        is_unverified,
    );
    if !is_unverified && tls.as_ref().is_some_and(|files| files.ca.is_none()) {
        return Err(failed(&"it has no certificate of an authority (ca.pem)"));
    }
    Ok(Endpoint {
        host: host.to_owned(),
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

//! Image registry (Debian's `docker-registry`) on a free loopback port with its own storage directory,
//! and functions that push to it.

use super::Prerequisite;
use super::ports::free_tcp_port;
use super::wait::until;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// Running registry, stopped on drop.
pub struct Registry {
    directory: tempfile::TempDir,
    port: u16,
    /// Base64 of `user:password`, if the registry requires a login.
    basic: Option<&'static str>,
    child: Child,
}

impl Registry {
    /// Prerequisite of tests with a registry.
    pub const PROGRAM: Prerequisite<'static> = Prerequisite::Program("docker-registry");
    /// Further prerequisite of [`Self::with_login`].
    pub const LOGIN: Prerequisite<'static> = Prerequisite::Program("htpasswd");

    /// Starts a registry without login.
    pub fn start() -> Self {
        Self::with(None)
    }

    /// Starts a registry with the user `wendy` and the password `s3cret-pass`.
    pub fn with_login() -> Self {
        Self::with(Some("d2VuZHk6czNjcmV0LXBhc3M="))
    }

    fn with(basic: Option<&'static str>) -> Self {
        let directory = tempfile::Builder::new()
            .prefix("r")
            .rand_bytes(5)
            .tempdir()
            .expect("there is a temporary directory");
        let port = free_tcp_port();
        let registry = Self {
            child: Self::spawn(directory.path(), port, basic, ""),
            directory,
            port,
            basic,
        };
        until("the registry to answer", || {
            registry.ask("GET", "/v2/", "", &[]).map(drop)
        });
        registry
    }

    fn spawn(directory: &Path, port: u16, basic: Option<&str>, tls: &str) -> Child {
        let mut config = format!(
            "version: 0.1\nlog:\n  level: error\nstorage:\n  filesystem:\n    rootdirectory: {}/data\n  delete:\n    enabled: true\nhttp:\n  addr: 127.0.0.1:{port}\n{tls}",
            directory.display()
        );
        if basic.is_some() {
            let made = Command::new("htpasswd")
                .args(["-Bbn", "wendy", "s3cret-pass"])
                .output()
                .expect("htpasswd is installed: run scripts/setup");
            let file = directory.join("users");
            std::fs::write(&file, made.stdout).expect("the directory is writable");
            config += &format!(
                "auth:\n  htpasswd:\n    realm: here\n    path: {}\n",
                file.display()
            );
        }
        let path = directory.join("config.yml");
        std::fs::write(&path, config).expect("the directory is writable");
        let child = Command::new("docker-registry")
            .arg("serve")
            .arg(&path)
            .stdin(Stdio::null())
            .stdout(
                std::fs::File::create(directory.join("requests"))
                    .expect("the directory is writable"),
            )
            .stderr(Stdio::null())
            .spawn();
        child.expect("docker-registry is installed: run scripts/setup")
    }

    /// Restarts the registry with TLS under the host name `name`. With `clients` it requires a
    /// client certificate of the same authority.
    pub fn with_tls(self, authority: &Authority, name: &str, clients: bool) -> Self {
        let (certificate, key) = authority.vouch(name);
        self.with_certificate(
            &certificate,
            &key,
            clients.then_some(authority.pem.as_str()),
        )
    }

    /// Number of lines of the access log that contain a text.
    pub fn requests(&self, text: &str) -> usize {
        let log = std::fs::read_to_string(self.directory.path().join("requests"));
        log.expect("the log exists").matches(text).count()
    }

    /// Restarts the registry with this certificate, and the CA of its clients if they need one.
    pub fn with_certificate(mut self, certificate: &str, key: &str, clients: Option<&str>) -> Self {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let path = |name: &str| self.directory.path().join(name);
        for (name, text) in [
            ("tls.crt", certificate),
            ("tls.key", key),
            ("ca.crt", clients.unwrap_or_default()),
        ] {
            std::fs::write(path(name), text).expect("the directory is writable");
        }
        let wants = if clients.is_some() {
            format!("    clientcas:\n      - {}\n", path("ca.crt").display())
        } else {
            String::new()
        };
        let tls = format!(
            "  tls:\n    certificate: {}\n    key: {}\n{wants}",
            path("tls.crt").display(),
            path("tls.key").display()
        );
        self.child = Self::spawn(self.directory.path(), self.port, self.basic, &tls);
        until("the registry to listen", || {
            TcpStream::connect(("127.0.0.1", self.port))
                .map(drop)
                .map_err(|error| error.to_string())
        });
        self
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// `127.0.0.1:<port>`.
    pub fn host(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Sends a request and returns the response's status, head and body.
    pub fn ask(
        &self,
        method: &str,
        path: &str,
        kind: &str,
        body: &[u8],
    ) -> Result<(u16, String, Vec<u8>), String> {
        let login = self
            .basic
            .map(|basic| format!("Authorization: Basic {basic}\r\n"))
            .unwrap_or_default();
        let kind = if kind.is_empty() {
            String::new()
        } else {
            format!("Content-Type: {kind}\r\n")
        };
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n{login}{kind}Content-Length: {}\r\n\r\n",
            self.host(),
            body.len()
        );
        let mut stream =
            TcpStream::connect(("127.0.0.1", self.port)).map_err(|error| error.to_string())?;
        stream
            .set_read_timeout(Some(super::wait::WAIT_TIMEOUT))
            .map_err(|error| error.to_string())?;
        stream
            .write_all(head.as_bytes())
            .and_then(|()| stream.write_all(body))
            .map_err(|error| error.to_string())?;
        let mut answer = Vec::new();
        stream
            .read_to_end(&mut answer)
            .map_err(|error| error.to_string())?;
        let end = answer
            .windows(4)
            .position(|window| window == b"\r\n\r\n")
            .ok_or("no head")?;
        let head = String::from_utf8_lossy(&answer[..end]).into_owned();
        let status = head
            .split(' ')
            .nth(1)
            .and_then(|word| word.parse().ok())
            .ok_or("no status")?;
        Ok((status, head, answer[end + 4..].to_vec()))
    }

    /// Uploads a blob and returns its descriptor.
    #[track_caller]
    pub fn blob(&self, repository: &str, media_type: &str, content: &[u8]) -> Value {
        let digest = digest(content);
        let (status, head, _) = self
            .ask("POST", &format!("/v2/{repository}/blobs/uploads/"), "", &[])
            .expect("the registry answers");
        assert_eq!(status, 202, "{head}");
        let location = head
            .lines()
            .find_map(|line| line.strip_prefix("Location: "))
            .expect("an upload has a location")
            .trim();
        let path = location
            .split_once(&self.host())
            .map_or(location, |(_, path)| path);
        let mark = if path.contains('?') { '&' } else { '?' };
        let (status, head, _) = self
            .ask(
                "PUT",
                &format!("{path}{mark}digest={digest}"),
                "application/octet-stream",
                content,
            )
            .expect("the registry answers");
        assert_eq!(status, 201, "{head}");
        json!({"mediaType": media_type, "digest": digest, "size": content.len()})
    }

    /// Uploads a manifest under a tag, or under its digest if `tag` is empty, and returns its
    /// descriptor.
    #[track_caller]
    pub fn manifest(&self, repository: &str, tag: &str, manifest: &Value) -> Value {
        let (bytes, kind) = (
            manifest.to_string().into_bytes(),
            manifest["mediaType"]
                .as_str()
                .expect("a manifest has a type"),
        );
        let name = if tag.is_empty() {
            digest(&bytes)
        } else {
            tag.to_owned()
        };
        let (status, head, body) = self
            .ask(
                "PUT",
                &format!("/v2/{repository}/manifests/{name}"),
                kind,
                &bytes,
            )
            .expect("the registry answers");
        assert_eq!(status, 201, "{head}\n{}", String::from_utf8_lossy(&body));
        json!({"mediaType": kind, "digest": digest(&bytes), "size": bytes.len()})
    }

    /// Pushes a Wasm file as a CNCF artifact and returns the manifest's descriptor.
    #[track_caller]
    pub fn artifact(&self, repository: &str, tag: &str, wasm: &Path) -> Value {
        let module = std::fs::read(wasm).expect("the guest is readable");
        let layer = self.blob(repository, "application/wasm", &module);
        let config = json!({"created": "2026-01-01T00:00:00Z", "architecture": "wasm", "os": "wasip2", "layerDigests": [layer["digest"]]});
        let config = self.blob(
            repository,
            "application/vnd.wasm.config.v0+json",
            config.to_string().as_bytes(),
        );
        let manifest = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "config": config, "layers": [layer]});
        self.manifest(repository, tag, &manifest)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Certificate authority that no client trusts by default.
pub struct Authority {
    issuer: rcgen::Issuer<'static, rcgen::KeyPair>,
    /// Its certificate.
    pub pem: String,
}

impl Authority {
    pub fn new() -> Self {
        let key = rcgen::KeyPair::generate().expect("random numbers are available");
        let mut params = rcgen::CertificateParams::new(Vec::<String>::new())
            .expect("an empty list of names is valid");
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        // OpenSSL takes a certificate with its issuer's name for a self-signed one.
        (params.distinguished_name).push(rcgen::DnType::CommonName, "authority");
        let pem = params.self_signed(&key).expect("it can sign").pem();
        Self {
            issuer: rcgen::Issuer::new(params, key),
            pem,
        }
    }

    /// Certificate and key for a host name.
    pub fn vouch(&self, name: &str) -> (String, String) {
        let key = rcgen::KeyPair::generate().expect("random numbers are available");
        let params =
            rcgen::CertificateParams::new(vec![name.to_owned()]).expect("the name is valid");
        (
            params
                .signed_by(&key, &self.issuer)
                .expect("it can sign")
                .pem(),
            key.serialize_pem(),
        )
    }
}

/// `sha256:…`
pub fn digest(content: &[u8]) -> String {
    let hex: String = Sha256::digest(content)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    format!("sha256:{hex}")
}

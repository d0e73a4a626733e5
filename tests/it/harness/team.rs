//! Users of a swarm, each with a context of its own.

use super::command::words_of;
use super::{Home, Node, Response, Run, WSW, free_tcp_port, http, run};
use serde_json::Value;
use std::fs::File;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject};
use tokio_rustls::rustls::{ClientConnection, StreamOwned};

pub const CONTEXT: &str = "prod";

impl Node {
    /// Opens the port for users, and returns its address.
    pub fn serve_users(&self) -> String {
        let port = free_tcp_port();
        self.line(&format!("swarm update --api-port {port}")).ok();
        format!("{}:{port}", self.addr())
    }

    /// Creates a user from the arguments of `wsw user create`.
    #[track_caller]
    pub fn user(&self, arguments: &str) -> Member {
        let member = self.context(&format!("user create {arguments}"));
        member.import(Path::new(*WSW));
        member
    }

    /// Saves the context that a command prints, without importing it.
    #[track_caller]
    pub fn context(&self, line: &str) -> Member {
        let member = Member::new();
        let words: Vec<&str> = line.split(' ').collect();
        let mut command = self.client(Path::new(*WSW), &words);
        let done = command
            .stdout(File::create(member.file()).unwrap())
            .output();
        assert!(done.as_ref().unwrap().status.success(), "{done:?}");
        member
    }

    /// The actions in the audit log, with these flags of `wsw audit`.
    pub fn audit(&self, flags: &[&str]) -> Vec<Value> {
        let lines = self.line_with("audit --format json", &[flags]).ok();
        let actions = lines.lines().map(serde_json::from_str);
        actions.collect::<Result<_, _>>().unwrap()
    }
}

/// The files of one user's clients.
pub struct Member(Home);

impl Member {
    pub fn new() -> Self {
        Self(Home::new())
    }

    pub fn directory(&self) -> &Path {
        self.0.path()
    }

    /// The context as its administrator has handed it over.
    pub fn file(&self) -> PathBuf {
        self.directory().join("context.tar")
    }

    #[track_caller]
    pub fn import(&self, client: &Path) {
        let mut command = self.client(client, &format!("context import {CONTEXT}"));
        run(command.arg(self.file()).env_remove("DOCKER_CONTEXT")).ok();
    }

    pub fn client(&self, program: &Path, line: &str) -> Command {
        let mut command = Command::new(program);
        command.args(words_of(line));
        command.env_remove("WSW_HOST").env_remove("DOCKER_HOST");
        command.env_remove("DOCKER_API_VERSION");
        command.env("DOCKER_CONTEXT", CONTEXT).env("COLUMNS", "200");
        command.env("DOCKER_CONFIG", self.directory());
        command
    }

    pub fn command(&self, line: &str) -> Command {
        self.client(Path::new(*WSW), line)
    }

    #[track_caller]
    pub fn wsw(&self, line: &str) -> Run {
        run(&mut self.command(line))
    }

    /// Path of one of the context's files of PEM.
    pub fn pem(&self, name: &str) -> PathBuf {
        let mut contexts = std::fs::read_dir(self.directory().join("contexts/tls")).unwrap();
        let directory = contexts.next().unwrap().unwrap().path();
        directory.join("docker").join(name)
    }

    /// Returns a client for single requests, which may go without the certificate.
    pub fn requests(&self, address: &str, is_certified: bool) -> Requests {
        let certificate = |name| CertificateDer::from_pem_file(self.pem(name)).unwrap();
        let mut verifier = wsw_x509::Verifier::default();
        verifier.trust(certificate("ca.pem")).unwrap();
        let key = PrivateKeyDer::from_pem_file(self.pem("key.pem")).unwrap();
        let identity = wsw_x509::identity(vec![certificate("cert.pem")], key).unwrap();
        let config = wsw_x509::client(verifier, is_certified.then_some(identity));
        Requests(address.to_owned(), Arc::new(config.unwrap()))
    }
}

pub struct Requests(String, Arc<tokio_rustls::rustls::ClientConfig>);

impl Requests {
    /// Sends a request on its own connection. Of a stream it returns the head only.
    pub fn send(&self, method: &str, path: &str, body: &str) -> std::io::Result<Response> {
        let stream = TcpStream::connect(&self.0)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(super::WAIT_TIMEOUT))?;
        let name = ServerName::from(stream.peer_addr()?.ip());
        let connection = ClientConnection::new(self.1.clone(), name).unwrap();
        let mut stream = StreamOwned::new(connection, stream);
        http::without_stream(&mut stream, method, path, body.as_bytes())
    }
}

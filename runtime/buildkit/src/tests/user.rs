//! Client of the tests: the calls of a `docker build`, and a session with files in memory.

use super::maker::Maker;
use crate::grpc::server::{read, refuse, respond, respond_all};
use crate::grpc::{Body, Channel, Code, Messages, Status, encode};
use crate::messages::control::{
    Exporter, SolveRequest, SolveResponse, StatusRequest, StatusResponse,
};
use crate::messages::gateway::{self, ReturnRequest};
use crate::messages::session::{
    CredentialsResponse, Packet, Piece, SecretRequest, SecretResponse, Stat,
};
use crate::messages::{Empty, RpcStatus};
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, HeaderValue, Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use prost::Message;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;

const CONTROL_SOLVE: &str = "/moby.buildkit.v1.Control/Solve";
const CONTROL_STATUS: &str = "/moby.buildkit.v1.Control/Status";
const SOLVE: &str = "/moby.buildkit.v1.frontend.LLBBridge/Solve";
const RETURN: &str = "/moby.buildkit.v1.frontend.LLBBridge/Return";
const GO_DIRECTORY: u32 = 1 << 31;

type RequestLog = Arc<Mutex<Vec<String>>>;

/// Directory, path and content.
type File = (&'static str, &'static str, &'static str);

pub struct Flags {
    pub frontend: &'static str,
    pub output: &'static str,
}

impl Default for Flags {
    fn default() -> Self {
        Self {
            frontend: "dockerfile.v0",
            output: "moby",
        }
    }
}

pub struct User {
    channel: Channel,
    pub session: String,
    builds: AtomicU32,
    /// Files of the last build that sent some.
    received: RequestLog,
    /// Both connections; they are closed with the client.
    _connections: JoinSet<()>,
}

impl User {
    pub async fn connect(maker: &Maker, files: &[File]) -> Self {
        let mut connections = JoinSet::new();
        let (near, far) = tokio::io::duplex(1 << 16);
        let server = maker.server.clone();
        tokio::spawn(async move { server.serve(far).await });
        let (channel, running) = Channel::open(near).await.unwrap();
        connections.spawn(running);

        let (near, far) = tokio::io::duplex(1 << 16);
        let (server, session) = (maker.server.clone(), "session-1".to_owned());
        server.check_session(&session).unwrap();
        let id = session.clone();
        tokio::spawn(async move { server.open_session(id, far).await });
        let files: Arc<[File]> = files.into();
        let received = RequestLog::default();
        let target = received.clone();
        let service = service_fn(move |request| {
            let (files, target) = (files.clone(), target.clone());
            async move { Ok::<_, Infallible>(answer(&files, &target, request).await) }
        });
        connections.spawn(async move {
            let serving = http2::Builder::new(TokioExecutor::new())
                .serve_connection(TokioIo::new(near), service);
            let _ = serving.await;
        });
        Self {
            channel,
            session,
            builds: AtomicU32::new(0),
            received,
            _connections: connections,
        }
    }

    /// Files that the last build has sent.
    pub fn received(&self) -> Vec<String> {
        std::mem::take(&mut *self.received.lock())
    }

    pub async fn solve(&self, request: &SolveRequest) -> Result<SolveResponse, Status> {
        self.channel.call(CONTROL_SOLVE, request).await
    }

    /// Builds `app` like `docker build -t app .`. Returns the result and all progress.
    pub async fn build(
        &self,
        flags: Flags,
    ) -> (Result<SolveResponse, Status>, Vec<StatusResponse>) {
        let number = self.builds.fetch_add(1, Ordering::Relaxed);
        let request = SolveRequest {
            build: format!("build-{number}"),
            session: self.session.clone(),
            exporters: vec![Exporter {
                kind: flags.output.into(),
                attributes: BTreeMap::from([("name".into(), "app".into())]),
            }],
            ..SolveRequest::default()
        };
        let frontend = gateway::SolveRequest {
            frontend: flags.frontend.into(),
            frontend_options: BTreeMap::from([("filename".into(), "Dockerfile".into())]),
            ..gateway::SolveRequest::default()
        };
        self.run(request, Some(frontend)).await
    }

    /// Does what buildx does before each build.
    pub async fn ask_for_capabilities(
        &self,
    ) -> (Result<SolveResponse, Status>, Vec<StatusResponse>) {
        let request = SolveRequest {
            build: "empty".into(),
            session: self.session.clone(),
            ..SolveRequest::default()
        };
        self.run(request, None).await
    }

    async fn run(
        &self,
        request: SolveRequest,
        frontend: Option<gateway::SolveRequest>,
    ) -> (Result<SolveResponse, Status>, Vec<StatusResponse>) {
        let id = request.build.clone();
        let function = async {
            let mut end = ReturnRequest { error: None };
            if let Some(frontend) = frontend {
                let solved = self.gateway::<gateway::SolveResponse>(&id, SOLVE, &frontend);
                end.error = solved.await.err().map(|error| RpcStatus {
                    code: error.code.0,
                    message: error.message,
                });
            }
            // Fails if the build has finished with an error.
            let _ = self.gateway::<Empty>(&id, RETURN, &end).await;
        };
        let progress = async {
            let status = StatusRequest { build: id.clone() };
            let frames = stream::iter([encode(&status)]);
            let answers = self
                .channel
                .stream(CONTROL_STATUS, HeaderMap::new(), frames);
            let mut answers = answers.await.unwrap();
            let mut events = Vec::new();
            while let Some(event) = answers.next::<StatusResponse>().await.unwrap() {
                events.push(event);
            }
            events
        };
        let (result, (), events) = tokio::join!(self.solve(&request), function, progress);
        (result, events)
    }

    /// Calls a method whose request has no content.
    pub async fn ask<A: Message + Default>(&self, method: &'static str) -> Result<A, Status> {
        self.channel.call(method, &Empty {}).await
    }

    /// Opens a session for several builds and closes it at once.
    pub async fn share_session(&self) -> Result<(), Status> {
        let path = "/moby.buildkit.v1.Control/Session";
        let mut metadata = HeaderMap::new();
        metadata.insert(
            "x-docker-expose-session-uuid",
            HeaderValue::from_static("shared"),
        );
        let mut answers = self.channel.stream(path, metadata, stream::empty()).await?;
        while answers.next::<Piece>().await?.is_some() {}
        Ok(())
    }

    /// Calls a method for one build.
    async fn gateway<A: Message + Default>(
        &self,
        build: &str,
        method: &'static str,
        query: &impl Message,
    ) -> Result<A, Status> {
        let mut headers = HeaderMap::new();
        let build = HeaderValue::from_str(build).unwrap();
        headers.insert("buildkit-controlapi-buildid", build);
        let frames = stream::iter([encode(query)]);
        let mut answers = self.channel.stream(method, headers, frames).await?;
        Ok(answers.next().await?.unwrap_or_default())
    }
}

/// Serves a method of the session.
async fn answer(files: &[File], target: &RequestLog, request: Request<Incoming>) -> Response<Body> {
    let (parts, body) = request.into_parts();
    match parts.uri.path() {
        "/moby.filesync.v1.FileSync/DiffCopy" => {
            let selected = select(files, &parts.headers);
            let (sender, packets) = mpsc::channel(4);
            tokio::spawn(send(selected, Messages::new(body), sender));
            respond_all(ReceiverStream::new(packets))
        }
        "/moby.filesync.v1.FileSend/DiffCopy" => {
            let (sender, answers) = mpsc::channel(4);
            tokio::spawn(receive(Messages::new(body), sender, target.clone()));
            respond_all(ReceiverStream::new(answers))
        }
        "/moby.filesync.v1.Auth/Credentials" => respond(Ok(CredentialsResponse {
            username: "user".into(),
            secret: "password".into(),
        })),
        "/moby.sshforward.v1.SSH/CheckAgent" => respond(Ok(Empty {})),
        // An agent that repeats what it gets.
        "/moby.sshforward.v1.SSH/ForwardAgent" => {
            assert_eq!(parts.headers["buildkit.ssh.id"], "default");
            let mut requests = Messages::new(body);
            let (sender, answers) = mpsc::channel(4);
            tokio::spawn(async move {
                while let Ok(Some(request)) = requests.next::<Piece>().await {
                    sender.send(encode(&request)).await.unwrap();
                }
            });
            respond_all(ReceiverStream::new(answers))
        }
        "/moby.buildkit.secrets.v1.Secrets/GetSecret" => {
            let request: SecretRequest = read(body).await.unwrap();
            assert_eq!(request.id, "key");
            respond(Ok(SecretResponse {
                data: Bytes::from_static(b"hidden"),
            }))
        }
        other => refuse(&Status::new(Code::UNIMPLEMENTED, other)),
    }
}

/// Receives an archive, or a directory whose files it requests.
async fn receive(mut messages: Messages, answers: mpsc::Sender<Bytes>, target: RequestLog) {
    let mut files = Vec::new();
    let mut archive = Vec::new();
    // The list and the requested files, until each has finished.
    let mut awaited = 1;
    // An archive's pieces have their content in the field of a packet's kind, but as bytes.
    while let Some(content) = messages.next_bytes().await.unwrap() {
        if let Ok(Piece { data }) = Piece::decode(content.clone())
            && !data.is_empty()
        {
            archive.extend_from_slice(&data);
            continue;
        }
        let packet = Packet::decode(content).unwrap();
        let reply = match (packet.kind, packet.stat) {
            (Packet::STAT, Some(stat)) => {
                let is_file = stat.mode >> 9 == 0;
                let link = match stat.link.as_str() {
                    "" => String::new(),
                    link => format!(" -> {link}"),
                };
                files.push(stat.path + &link);
                let id = files.len() as u32 - 1;
                awaited += usize::from(is_file);
                is_file.then_some((Packet::REQUEST, id))
            }
            (Packet::STAT | Packet::DATA, _) if packet.data.is_empty() => {
                awaited -= 1;
                (awaited == 0).then_some((Packet::FINISH, 0))
            }
            (Packet::DATA, _) => {
                let content = String::from_utf8(packet.data.to_vec()).unwrap();
                files[packet.id as usize] += &format!(" = {content}");
                None
            }
            (Packet::FINISH, _) => break,
            _ => None,
        };
        if let Some((kind, id)) = reply {
            let packet = Packet {
                kind,
                id,
                ..Packet::default()
            };
            answers.send(encode(&packet)).await.unwrap();
        }
    }
    let mut entries = wsw_archive::TarReader::new(&archive[..], 10);
    while let Some(entry) = entries.next_entry().unwrap() {
        files.push(String::from_utf8_lossy(&entry.name).into_owned());
    }
    *target.lock() = files;
}

/// Applies the metadata of a transfer. Patterns are names or `*.extension` here.
fn select(files: &[File], headers: &HeaderMap) -> Vec<(&'static str, &'static str)> {
    let values = |name: &str| -> Vec<String> {
        let values = headers.get_all(name).iter();
        values
            .map(|value| value.to_str().unwrap().to_owned())
            .collect()
    };
    let (directory, only, exclude) = (
        values("dir-name"),
        values("followpaths"),
        values("exclude-patterns"),
    );
    let matches = |pattern: &String, path: &str| match pattern.strip_prefix('*') {
        Some(end) => path.ends_with(end),
        None => path == pattern,
    };
    files
        .iter()
        .filter(|file| directory == [file.0])
        .filter(|file| only.is_empty() || only.iter().any(|one| one == file.1))
        .filter(|file| !exclude.iter().any(|pattern| matches(pattern, file.1)))
        .map(|file| (file.1, file.2))
        .collect()
}

/// Sends files: first the list, then the content that the other side requests.
async fn send(
    files: Vec<(&'static str, &'static str)>,
    mut requests: Messages,
    sender: mpsc::Sender<Bytes>,
) {
    let mut contents = Vec::new();
    for (path, content) in files {
        let directory = path
            .rsplit_once('/')
            .map(|(directory, _)| (directory, GO_DIRECTORY | 0o755, ""));
        for (path, mode, content) in directory.into_iter().chain([(path, 0o644, content)]) {
            contents.push(content);
            let stat = Stat {
                path: path.into(),
                mode,
                ..Stat::default()
            };
            let packet = Packet {
                stat: Some(stat),
                ..Packet::default()
            };
            sender.send(encode(&packet)).await.unwrap();
        }
    }
    sender.send(encode(&Packet::default())).await.unwrap();
    while let Ok(Some(request)) = requests.next::<Packet>().await {
        if request.kind == Packet::FINISH {
            sender.send(encode(&request)).await.unwrap();
            return;
        }
        assert_eq!(request.kind, Packet::REQUEST);
        let content = contents[request.id as usize];
        for part in [content, ""] {
            let packet = Packet {
                kind: Packet::DATA,
                id: request.id,
                data: Bytes::from_static(part.as_bytes()),
                ..Packet::default()
            };
            sender.send(encode(&packet)).await.unwrap();
        }
    }
}

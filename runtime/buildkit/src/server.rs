//! BuildKit's services.
//!
//! Owns: the methods that are served and their answers. Everything else is "unimplemented", which
//! clients understand as the answer of an older daemon.

use crate::builds::{Builds, Running};
use crate::cache::{prune, selection, usage};
use crate::grpc::server::{read, refuse, respond, respond_all};
use crate::grpc::{Body, Code, Messages, Received, Status, encode};
use crate::messages::control::{
    DiskUsageRequest, DiskUsageResponse, InfoResponse, ListWorkersResponse, PruneRequest,
    SolveRequest, SolveResponse, StatusRequest, Version, WorkerRecord,
};
use crate::messages::gateway::{
    self, BuildResult, Capability, PongResponse, Reference, ReturnRequest,
};
use crate::messages::session::Piece;
use crate::messages::{Empty, Platform, now};
use crate::order::{check, check_frontend};
use crate::run::{Tools, run};
use crate::sessions::Sessions;
use crate::transfer::pieces;
use crate::{ImageBuilder, inputs};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, combinators::UnsyncBoxBody};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_stream::wrappers::ReceiverStream;

/// Header with the id of the build that a call of `LLBBridge` belongs to.
const BUILD_ID: &str = "buildkit-controlapi-buildid";
/// Header with the id of a session.
const SESSION_ID: &str = "x-docker-expose-session-uuid";
/// Bytes of a session's connection that wait in each direction.
const SESSION_BUFFER: usize = 64 << 10;
/// Label of the worker with the address for `host-gateway`.
const HOST_GATEWAY: &str = "org.mobyproject.buildkit.worker.moby.host-gateway-ip";
/// Calls that a client's build function may use.
const FRONTEND: [&str; 8] = [
    "reference.output",
    "gateway.evaluate",
    "solve.base",
    "resolveimage",
    "readfile",
    "return",
    "returnmap",
    "proto.refarray",
];
/// Label without which clients refuse to build for several platforms.
const SNAPSHOTTER: &str = "org.mobyproject.buildkit.worker.snapshotter";
/// Capabilities that clients look for, although they build no steps of their own.
const LLB: [&str; 12] = [
    "source.image",
    "source.local",
    // `--load` beside `--push`.
    "exporter.multiple",
    // The limits of space in `buildx prune`.
    "gc.freespacefilter",
    // The search for a policy in a git repository.
    "constraints",
    "meta.description",
    "platform",
    "source.git",
    "source.git.checksum",
    "source.git.fullurl",
    "source.git.httpauth",
    "source.git.keepgitdir",
];

type CallBody = UnsyncBoxBody<Bytes, String>;

/// Server for all connections of this node; clones share its state.
#[derive(Clone)]
pub struct Server(Arc<State>);

struct State {
    builder: Arc<dyn ImageBuilder>,
    sessions: Sessions,
    builds: Builds,
}

impl Server {
    pub fn new(builder: Arc<dyn ImageBuilder>) -> Self {
        Self(Arc::new(State {
            builder,
            sessions: Sessions::default(),
            builds: Builds::default(),
        }))
    }

    /// Serves a connection of `POST /grpc` until the client closes it, which aborts its builds.
    pub async fn serve<T>(&self, connection: T)
    where
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let server = self.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let server = server.clone();
            async move { Ok::<_, Infallible>(server.answer(request).await) }
        });
        let served = http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(connection), service)
            .await;
        if let Err(error) = served {
            tracing::debug!(%error, "connection of a build client closed");
        }
    }

    /// Answers one call. A build is aborted when the future of its call is dropped.
    pub async fn answer(&self, request: Request<impl Received>) -> Response<Body> {
        let request = request.map(|body| body.map_err(|error| error.to_string()).boxed_unsync());
        Box::pin(self.0.answer(request)).await
    }

    /// Checks whether a session with this id can be opened.
    pub fn check_session(&self, id: &str) -> wsw_api::Result<()> {
        self.0.sessions.check(id)
    }

    /// Uses a connection of `POST /session` until the client closes it.
    pub async fn open_session<T>(&self, id: String, connection: T)
    where
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        self.0.sessions.serve(id, connection).await;
    }
}

impl State {
    async fn answer(self: &Arc<Self>, request: Request<CallBody>) -> Response<Body> {
        let (parts, body) = request.into_parts();
        let path = parts.uri.path();
        if let Some(method) = path.strip_prefix("/moby.buildkit.v1.Control/") {
            match method {
                "ListWorkers" => return respond(asked(body).await.map(|()| self.workers())),
                "Info" => return respond(asked(body).await.map(|()| info())),
                "Session" => {
                    return self
                        .session(&parts.headers, body)
                        .unwrap_or_else(|e| refuse(&e));
                }
                "Solve" => return respond(self.solve(body).await),
                "Status" => return self.status(body).await.unwrap_or_else(|e| refuse(&e)),
                "DiskUsage" => return respond(self.disk_usage(body).await),
                "Prune" => return self.prune(body).await.unwrap_or_else(|e| refuse(&e)),
                _ => {}
            }
        }
        if let Some(method) = path.strip_prefix("/moby.buildkit.v1.frontend.LLBBridge/") {
            match method {
                "Ping" => return respond(asked(body).await.map(|()| pong())),
                "Solve" => return respond(self.build(&parts.headers, body).await),
                // `Solve` has done all the work.
                "Evaluate" => return respond(asked(body).await.map(|()| Empty {})),
                "Return" => return respond(self.end(&parts.headers, body).await),
                _ => {}
            }
        }
        let message = format!("{path} is not served by wsw");
        refuse(&Status::new(Code::UNIMPLEMENTED, message))
    }

    fn workers(&self) -> ListWorkersResponse {
        let gateway = self.builder.host_gateway();
        let gateway = gateway.map(|address| (HOST_GATEWAY.to_owned(), address.to_string()));
        let platforms = self.builder.platforms();
        let worker = WorkerRecord {
            id: "wsw".into(),
            labels: gateway
                .into_iter()
                .chain([(SNAPSHOTTER.to_owned(), "overlayfs".to_owned())])
                .collect(),
            platforms: platforms.iter().map(|text| Platform::parse(text)).collect(),
            version: Some(version()),
        };
        ListWorkersResponse {
            record: vec![worker],
        }
    }

    /// `Control/Solve`: lasts as long as the build, which the client drives through `LLBBridge`. A
    /// client may also name the frontend here; then there are no other calls.
    async fn solve(&self, body: CallBody) -> Result<SolveResponse, Status> {
        let request: SolveRequest = read(body).await?;
        // A refused build is listed, too, so that its other calls end at once.
        let order = check(&request);
        let running = Running::new(
            &request.build,
            request.session,
            order.clone().unwrap_or_default(),
        );
        let entry = self.builds.add(&request.build, running)?;
        if let Err(error) = order {
            entry.build.end(Err(error.clone()));
            return Err(error);
        }
        if !request.frontend.is_empty() {
            let frontend = gateway::SolveRequest {
                frontend: request.frontend,
                frontend_options: request.frontend_options,
                frontend_inputs: request.frontend_inputs,
                ..gateway::SolveRequest::default()
            };
            let result = self.run(&entry.build, &frontend).await;
            entry.build.end(result);
        }
        let Some(built) = entry.build.wait().await? else {
            return Ok(SolveResponse::default());
        };
        // The digest of the configuration is left out: clients would print it as the image's id.
        let mut response = BTreeMap::from([("containerimage.digest".to_owned(), built.image)]);
        if !built.names.is_empty() {
            response.insert("image.name".to_owned(), built.names.join(","));
        }
        Ok(SolveResponse {
            exporter_response: response,
        })
    }

    /// `Control/Session`: a session whose connection is the messages of this call.
    fn session(
        self: &Arc<Self>,
        headers: &HeaderMap,
        body: CallBody,
    ) -> Result<Response<Body>, Status> {
        let id = headers.get(SESSION_ID).and_then(|id| id.to_str().ok());
        let (id, state) = (id.unwrap_or_default().to_owned(), self.clone());
        self.sessions
            .check(&id)
            .map_err(|error| Status::failed(error.message))?;
        let (near, far) = tokio::io::duplex(SESSION_BUFFER);
        let (reader, mut writer) = tokio::io::split(near);
        let receiving = async move {
            let mut messages = Messages::new(body);
            while let Ok(Some(Piece { data })) = messages.next().await
                && writer.write_all(&data).await.is_ok()
            {}
            // Ends the session; the pipe cannot fail.
            let _ = writer.shutdown().await;
        };
        tokio::spawn(async move { tokio::join!(receiving, state.sessions.serve(id, far)) });
        Ok(respond_all(pieces(reader)))
    }

    /// `Control/Status`: the progress of a build.
    async fn status(&self, body: CallBody) -> Result<Response<Body>, Status> {
        let request: StatusRequest = read(body).await?;
        let build = self.builds.find(&request.build).await?;
        let events = build.display.read().ok_or_else(|| {
            let message = format!("the progress of build {} is read already", request.build);
            Status::new(Code::ALREADY_EXISTS, message)
        })?;
        let frames = ReceiverStream::new(events).map(|event| encode(&event));
        Ok(respond_all(frames))
    }

    async fn disk_usage(&self, body: CallBody) -> Result<DiskUsageResponse, Status> {
        let request: DiskUsageRequest = read(body).await?;
        let selection = selection(&request.filters)?;
        let records = self.builder.records().await.map_err(failed)?;
        Ok(DiskUsageResponse {
            record: records
                .into_iter()
                .filter(|it| selection.has(it))
                .map(usage)
                .collect(),
        })
    }

    async fn prune(&self, body: CallBody) -> Result<Response<Body>, Status> {
        let request: PruneRequest = read(body).await?;
        let removed = self.builder.prune(prune(&request, now())?).await;
        let records = removed.map_err(failed)?.into_iter();
        Ok(respond_all(stream::iter(
            records.map(|removed| encode(&usage(removed))),
        )))
    }

    /// `LLBBridge/Solve`: builds the image.
    async fn build(
        &self,
        headers: &HeaderMap,
        body: CallBody,
    ) -> Result<gateway::SolveResponse, Status> {
        let request: gateway::SolveRequest = read(body).await?;
        if request
            .definition
            .as_ref()
            .is_some_and(inputs::is_repository)
        {
            // buildx builds on after these words. If the repository has a policy, the build is refused later.
            return Err(Status::new(
                Code::NOT_FOUND,
                "not found: wsw reads no policies",
            ));
        }
        let (id, build) = self.find(headers).await?;
        let result = tokio::select! {
            biased;
            // The client has given up, or the build was refused.
            end = build.finished() => end,
            result = self.run(&build, &request) => result,
        };
        if let Err(error) = result {
            build.end(Err(error.clone()));
            return Err(error);
        }
        let definition = build.built().map(|built| inputs::of_image(&built.image));
        let result = BuildResult {
            reference: Some(Reference { id, definition }),
        };
        Ok(gateway::SolveResponse {
            result: Some(result),
        })
    }

    async fn run(&self, build: &Running, request: &gateway::SolveRequest) -> Result<(), Status> {
        check_frontend(request)?;
        let tools = Tools {
            builder: &self.builder,
            sessions: &self.sessions,
        };
        if let Some(built) = run(tools, build, &inputs::resolve(request)?).await? {
            build.set_built(built);
        }
        Ok(())
    }

    /// `LLBBridge/Return`: the client's build function has finished.
    async fn end(&self, headers: &HeaderMap, body: CallBody) -> Result<Empty, Status> {
        let request: ReturnRequest = read(body).await?;
        let (_, build) = self.find(headers).await?;
        build.end(match request.error {
            Some(error) => Err(Status::new(Code(error.code), error.message)),
            None => Ok(()),
        });
        Ok(Empty {})
    }

    async fn find(&self, headers: &HeaderMap) -> Result<(String, Arc<Running>), Status> {
        let id = headers.get(BUILD_ID).and_then(|id| id.to_str().ok());
        let id = id.ok_or_else(|| {
            let message = format!("metadata {BUILD_ID} is missing");
            Status::new(Code::INVALID_ARGUMENT, message)
        })?;
        let build = self.builds.find(id).await?;
        Ok((id.to_owned(), build))
    }
}

/// Reads a request whose content does not matter.
async fn asked(body: CallBody) -> Result<(), Status> {
    read::<Empty>(body).await.map(drop)
}

fn failed(error: wsw_builder::Error) -> Status {
    Status::failed(error.to_string())
}

fn version() -> Version {
    Version {
        package: "wsw".into(),
        version: env!("CARGO_PKG_VERSION").into(),
    }
}

fn info() -> InfoResponse {
    InfoResponse {
        version: Some(version()),
    }
}

fn pong() -> PongResponse {
    let enabled = |id: &&str| Capability {
        id: (*id).to_owned(),
        enabled: true,
    };
    PongResponse {
        frontend: FRONTEND.iter().map(enabled).collect(),
        llb: LLB.iter().map(enabled).collect(),
    }
}

//! Connections of BuildKit's clients: joins the API, the protocol and the node's builder.

use super::Node;
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use wsw_api::event::Action;
use wsw_api::registry::RegistryAuth;
use wsw_api::worker_only::Part;
use wsw_api::{Error, Result};
use wsw_builder::platform::Platform;
use wsw_buildkit::{ImageArchive, LocalBuilder, Server, StoredImages};
use wsw_dockerapi::backend::{Body, Buildkit, RawStream, Request, Response};

/// Platform of WebAssembly images, which every node can build.
const WASM: &str = "wasi/wasm";

/// Server for the clients of one node.
pub struct BuildClients(Server);

impl Node {
    /// Returns the server for BuildKit's clients. It has the same builder as `POST /build`.
    pub async fn build_clients(self: &Arc<Self>) -> Result<Arc<BuildClients>> {
        let open = || async {
            // Parsed, because clients know architectures by other names than the kernel.
            let own = &self.host.platform;
            let own = Platform::parse(&format!("{}/{}", own.os, own.architecture));
            let own = own.map_err(|error| Error::internal(error.to_string()))?;
            let runtime = self.runtime.clone();
            let host_gateway = move || runtime.bridge().map(|bridge| IpAddr::V4(bridge.gateway));
            let builder = LocalBuilder {
                builder: self.builder().await?,
                platforms: vec![own.to_string(), WASM.to_owned()],
                host_gateway: Box::new(host_gateway),
                images: Box::new(NodeImages(Arc::downgrade(self))),
            };
            Ok(Arc::new(BuildClients(Server::new(Arc::new(builder)))))
        };
        let opened = Part::Builder.run(|| self.build_clients.get_or_try_init(open));
        opened.await.cloned()
    }
}

struct NodeImages(Weak<Node>);

impl NodeImages {
    fn node(&self) -> Result<Arc<Node>> {
        self.0
            .upgrade()
            .ok_or_else(|| Error::unavailable("the daemon is stopping"))
    }
}

#[async_trait]
impl StoredImages for NodeImages {
    async fn push(&self, name: &str, auth: Option<RegistryAuth>) -> Result<()> {
        let node = self.node()?;
        node.runtime
            .images()
            .push(name, auth.as_ref(), &Default::default())
            .await?;
        super::image_events::send_event(&node, Action::Push, name, None);
        Ok(())
    }

    async fn save(&self, image: &str, names: &[String]) -> Result<ImageArchive> {
        let node = self.node()?;
        Ok(Box::pin(node.runtime.images().save_as(image, names).await?))
    }
}

impl Buildkit for BuildClients {
    fn call(&self, request: Request) -> BoxFuture<'static, Response> {
        let server = self.0.clone();
        Box::pin(async move { server.answer(request).await.map(Body::new) })
    }

    fn serve(&self, connection: RawStream) -> BoxFuture<'static, ()> {
        let server = self.0.clone();
        Box::pin(async move { server.serve(connection).await })
    }

    fn check_session(&self, id: &str) -> Result<()> {
        self.0.check_session(id)
    }

    fn open_session(&self, id: String, connection: RawStream) -> BoxFuture<'static, ()> {
        let server = self.0.clone();
        Box::pin(async move { server.open_session(id, connection).await })
    }
}

//! Parts of images and compiled code from other nodes of the cluster.
//!
//! Owns: the nodes that are tried and their order, for blobs and names ([`order`]) and for code
//! ([`compilers`]); the client side of a `blob` stream.
//! Invariants: several nodes are queried at once, and one sends the blob; each node starts with
//! another peer, so that many nodes which need the same blob do not all start with one; only
//! managers, by their certificates, name the digest of code; bulk traffic has its own socket.
//! Never: trusts the received bytes (the image store verifies them).

use super::member::Record;
use super::network::Network;
use async_trait::async_trait;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use wsw_api::code::CodeRequest;
use wsw_api::join::{BlobAnswer, BlobRequest, MAX_BLOB_FRAME};
use wsw_api::spec::NodeRole;
use wsw_api::{NodeId, ServiceId};
use wsw_images::{CodeAnswer, PeerBlob, PeerName, Peers, Silent};
use wsw_ingress::relay::Relay;
use wsw_net::{Connection, Error, ExpectedPeer, FrameReceiver, FrameSender, Protocol, RecvStream};

/// Nodes that are queried at once for a blob.
const PARALLEL_BLOBS: usize = 8;
/// Workers that are queried for one blob, beside all managers: in a larger cluster, some of those
/// that have it are soon among them.
const MAX_WORKERS: usize = 48;
/// Workers that are queried for an image's name: a single one may have it.
const MAX_NAMED_WORKERS: usize = 2_000;
/// Nodes that are queried at once for a name.
const PARALLEL_NAMES: usize = 32;
/// Longest query of one node: dial, request, answer.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Longest wait for a manager that compiles a module, which takes seconds for most. A task that
/// waits longer says so and repeats its request, which joins the same compilation.
const COMPILATION_TIMEOUT: Duration = Duration::from_secs(30);

/// Images of the other nodes.
#[derive(Clone)]
pub struct PeerImages {
    pub network: Arc<Network>,
    pub record: Arc<Record>,
    pub relay: Arc<Relay>,
    /// Node that is always queried for blobs.
    pub preferred: Option<NodeId>,
}

/// A node that may have a blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Source {
    addr: SocketAddr,
    /// None for a manager of which only the address is known.
    node: Option<NodeId>,
    role: NodeRole,
}

impl Source {
    /// The address is not enough: nodes behind different routers may have the same one.
    fn name(&self) -> String {
        match self.node {
            Some(node) => format!("{node} ({})", self.addr),
            None => self.addr.to_string(),
        }
    }

    fn whom(&self) -> ExpectedPeer {
        self.node.map_or(ExpectedPeer::Manager, ExpectedPeer::Node)
    }
}

/// Order in which a node queries others for a blob: all managers and some workers, differently on
/// each node.
fn order(own: SocketAddr, digest: &str, known: Vec<Source>) -> Vec<Source> {
    let rank = |source: &Source| {
        let mut hasher = DefaultHasher::new();
        (own, digest, source.addr).hash(&mut hasher);
        hasher.finish()
    };
    let (managers, mut workers): (Vec<Source>, Vec<Source>) = known
        .into_iter()
        .partition(|source| source.role == NodeRole::Manager);
    workers.sort_by_key(rank);
    workers.truncate(MAX_WORKERS);
    let mut all = [managers, workers].concat();
    all.sort_by_key(rank);
    all
}

/// Managers in the order in which they are asked to compile a module. It is the same on all nodes,
/// so that a module is compiled by one manager.
fn compilers(module: &str, known: Vec<Source>) -> Vec<Source> {
    let rank = |source: &Source| {
        let text = format!("{module} {}", source.addr);
        ring::digest::digest(&ring::digest::SHA256, text.as_bytes())
            .as_ref()
            .to_vec()
    };
    let mut managers: Vec<Source> = known
        .into_iter()
        .filter(|source| source.role == NodeRole::Manager)
        .collect();
    managers.sort_by_cached_key(rank);
    managers
}

impl PeerImages {
    /// All other nodes that this one knows.
    fn known(&self) -> Vec<Source> {
        let (own, peers) = (self.record.get().node, self.relay.routes().peers());
        let mut known: Vec<Source> = (peers.borrow().values())
            .filter(|peer| peer.node != own)
            .map(|peer| Source {
                addr: peer.addr,
                node: Some(peer.node),
                role: peer.role,
            })
            .collect();
        for addr in self.record.managers() {
            if known.iter().all(|source| source.addr != addr) {
                let (node, role) = (None, NodeRole::Manager);
                known.push(Source { addr, node, role });
            }
        }
        known
    }

    fn sources(&self, digest: &str, avoid: &BTreeSet<String>) -> Vec<Source> {
        let known = self
            .known()
            .into_iter()
            .filter(|source| !avoid.contains(&source.name()))
            .collect::<Vec<_>>();
        let preferred = known
            .iter()
            .find(|source| source.node.is_some() && source.node == self.preferred)
            .copied();
        let others = order(self.record.get().advertise, digest, known)
            .into_iter()
            .filter(|source| Some(*source) != preferred);
        preferred.into_iter().chain(others).collect()
    }

    /// Requests the code of a module from a manager.
    async fn query_code(
        &self,
        manager: Source,
        request: &CodeRequest,
        look: bool,
    ) -> Result<CodeAnswer, Error> {
        let late = |_| Error::Lost("no answer in time".into());
        let bulk = self
            .network
            .bulk()
            .ok_or_else(|| Error::Lost("this node has no identity".into()))?;
        // The role is verified, not the node: it may have been demoted.
        let dialled = bulk.dial(manager.addr, ExpectedPeer::Manager, Protocol::Blob);
        let connection = tokio::time::timeout(QUERY_TIMEOUT, dialled)
            .await
            .map_err(late)??;
        let asked = ask(
            &connection,
            BlobRequest {
                look,
                code: Some(request.clone()),
                ..BlobRequest::default()
            },
        );
        let limit = if look {
            QUERY_TIMEOUT
        } else {
            COMPILATION_TIMEOUT
        };
        let (answer, _) = match tokio::time::timeout(limit, asked).await {
            Ok(answered) => answered?,
            Err(elapsed) if look => return Err(late(elapsed)),
            // The connection is alive, so the manager still compiles. Another one would do it again.
            Err(_) => return Ok(CodeAnswer::Busy),
        };
        Ok(match answer {
            BlobAnswer::Code(offer) => CodeAnswer::Offer(offer),
            BlobAnswer::Refused(why) => CodeAnswer::Refused(why),
            BlobAnswer::Busy => CodeAnswer::Busy,
            // A manager of an earlier version knows no such requests.
            BlobAnswer::Missing
            | BlobAnswer::Removed
            | BlobAnswer::Found { .. }
            | BlobAnswer::Named { .. } => CodeAnswer::Missing,
        })
    }

    /// Queries a node for the image with a name.
    async fn query_name(&self, source: Source, name: &str) -> Result<Option<PeerName>, Silent> {
        let asked = async {
            let connection = self
                .network
                .bulk()?
                .dial(source.addr, source.whom(), Protocol::Blob)
                .await
                .ok()?;
            let request = BlobRequest {
                look: true,
                name: name.to_owned(),
                ..BlobRequest::default()
            };
            match ask(&connection, request).await.ok()?.0 {
                BlobAnswer::Named {
                    digest,
                    tagged_at,
                    provenance,
                    is_renamed,
                    is_own,
                } => {
                    // A manager of version 0.4.0 gives no time for a name that it has from a worker.
                    let is_of_manager = source.role == NodeRole::Manager && tagged_at.0 > 0;
                    let from = source.name();
                    Some(Some(PeerName {
                        digest,
                        from,
                        is_of_manager,
                        provenance: provenance.unwrap_or_default(),
                        is_renamed,
                        is_own,
                        named_at: tagged_at,
                    }))
                }
                _ => Some(None),
            }
        };
        let answer = tokio::time::timeout(QUERY_TIMEOUT, asked).await;
        answer.ok().flatten().ok_or_else(Silent::default)
    }

    /// The same for several nodes.
    async fn query_names(
        &self,
        group: Vec<Source>,
        name: &str,
    ) -> Vec<Result<Option<PeerName>, Silent>> {
        let query = |source| -> BoxFuture<'_, _> { Box::pin(self.query_name(source, name)) };
        let queries = group.into_iter().map(query).collect::<Vec<_>>();
        futures_util::stream::iter(queries)
            .buffer_unordered(PARALLEL_NAMES)
            .collect()
            .await
    }

    /// Returns the answer of the node that has given the name last.
    async fn query_latest(
        &self,
        group: Vec<Source>,
        name: &str,
    ) -> Result<Option<PeerName>, Silent> {
        let answers = self.query_names(group, name).await;
        let is_complete = answers.iter().all(Result::is_ok);
        let found = answers.into_iter().flatten().flatten();
        let latest = found.max_by_key(|it| (it.named_at, it.digest.clone()));
        match is_complete {
            true => Ok(latest),
            false => Err(Silent { latest }),
        }
    }

    /// Queries a manager about a service.
    async fn query_service(&self, manager: Source, service: ServiceId) -> Option<BlobAnswer> {
        let asked = async {
            let bulk = self.network.bulk()?;
            let dialled = bulk.dial(manager.addr, ExpectedPeer::Manager, Protocol::Blob);
            let connection = dialled.await.ok()?;
            let request = BlobRequest {
                look: true,
                service: Some(service),
                ..BlobRequest::default()
            };
            Some(ask(&connection, request).await.ok()?.0)
        };
        tokio::time::timeout(QUERY_TIMEOUT, asked).await.ok()?
    }

    /// Queries whether a node can send a blob now.
    async fn query(
        &self,
        source: Source,
        digest: &str,
    ) -> (Source, Result<(Connection, BlobAnswer), Error>) {
        let asked = async {
            let bulk = self
                .network
                .bulk()
                .ok_or_else(|| Error::Lost("this node has no identity".into()))?;
            let connection = bulk
                .dial(source.addr, source.whom(), Protocol::Blob)
                .await?;
            let (answer, _) = ask(
                &connection,
                BlobRequest {
                    digest: digest.to_owned(),
                    look: true,
                    ..BlobRequest::default()
                },
            )
            .await?;
            Ok((connection, answer))
        };
        let asked = tokio::time::timeout(QUERY_TIMEOUT, asked).await;
        (
            source,
            asked.unwrap_or_else(|_| Err(Error::Lost("no answer in time".into()))),
        )
    }
}

/// Sends one request and receives its answer; the blob follows on the stream.
async fn ask(
    connection: &Connection,
    request: BlobRequest,
) -> Result<(BlobAnswer, RecvStream), Error> {
    let (send, receive) = connection.open().await?;
    let mut sender = FrameSender::<BlobRequest>::new(send, MAX_BLOB_FRAME);
    sender.send(&request).await?;
    let mut answer = FrameReceiver::<BlobAnswer>::new(receive, MAX_BLOB_FRAME);
    let found = answer
        .next()
        .await?
        .ok_or_else(|| Error::Frame("it ended without an answer".into()))?;
    Ok((found, answer.into_stream()))
}

#[async_trait]
impl Peers for PeerImages {
    /// Managers first, and workers only if no manager has the name: a worker's answer only explains
    /// the error. Within each group, the image that was tagged last wins.
    async fn named(&self, name: &str) -> Option<PeerName> {
        let (managers, workers): (Vec<Source>, Vec<Source>) = self
            .known()
            .into_iter()
            .partition(|source| source.role == NodeRole::Manager);
        for group in [
            managers,
            workers.into_iter().take(MAX_NAMED_WORKERS).collect(),
        ] {
            let answer = self.query_latest(group, name).await;
            if let Some(named) = answer.unwrap_or_else(|silent| silent.latest) {
                return Some(named);
            }
        }
        None
    }

    async fn named_by_managers(
        &self,
        name: &str,
        down: &[NodeId],
    ) -> Result<Option<PeerName>, Silent> {
        let mut managers = self.known();
        managers.retain(|it| {
            it.role == NodeRole::Manager && it.node.is_none_or(|id| !down.contains(&id))
        });
        match self.query_latest(managers, name).await? {
            latest if down.is_empty() => Ok(latest),
            latest => Err(Silent { latest }),
        }
    }

    async fn all_named(&self, name: &str) -> Vec<PeerName> {
        let found = self.query_names(self.known(), name).await.into_iter();
        found.flatten().flatten().collect()
    }

    async fn named_at(&self, node: NodeId, name: &str) -> Option<PeerName> {
        let source = self.known().into_iter().find(|it| it.node == Some(node))?;
        self.query_name(source, name).await.ok()?
    }

    /// Asks all managers for existing code at once, then one after the other to compile the module.
    async fn code(&self, request: &CodeRequest, look: bool) -> io::Result<CodeAnswer> {
        let managers = compilers(&request.module, self.known());
        let mut queries: FuturesUnordered<_> = managers
            .clone()
            .into_iter()
            .map(|manager| self.query_code(manager, request, true))
            .collect();
        while let Some(answered) = queries.next().await {
            if let Ok(CodeAnswer::Offer(offer)) = answered {
                return Ok(CodeAnswer::Offer(offer));
            }
        }
        drop(queries);
        let mut failure = None;
        for manager in managers.into_iter().filter(|_| !look) {
            match self.query_code(manager, request, false).await {
                Ok(CodeAnswer::Missing) => {}
                Ok(answer) => return Ok(answer),
                Err(error) => failure = Some(format!("{}: {error}", manager.addr)),
            }
        }
        failure.map_or(Ok(CodeAnswer::Missing), |why| Err(io::Error::other(why)))
    }

    fn is_manager(&self) -> bool {
        self.record.get().role == NodeRole::Manager
    }

    fn guards_images(&self) -> bool {
        self.record.get().guards_images
    }

    async fn is_removed(&self, service: ServiceId) -> bool {
        for source in self.known() {
            if source.role == NodeRole::Manager
                && self.query_service(source, service).await == Some(BlobAnswer::Removed)
            {
                return true;
            }
        }
        false
    }

    fn preferring(&self, node: NodeId) -> Option<Arc<dyn Peers>> {
        Some(Arc::new(Self {
            preferred: Some(node),
            ..self.clone()
        }))
    }

    async fn open(
        &self,
        digest: &str,
        offset: u64,
        avoid: &BTreeSet<String>,
    ) -> io::Result<Option<PeerBlob>> {
        let mut waiting = self.sources(digest, avoid).into_iter();
        let mut queries: FuturesUnordered<_> = waiting
            .by_ref()
            .take(PARALLEL_BLOBS)
            .map(|source| self.query(source, digest))
            .collect();
        let (mut busy, mut failure) = (false, None);
        while let Some((source, answered)) = queries.next().await {
            let asked = match answered {
                Ok((connection, BlobAnswer::Found { .. })) => {
                    let request = BlobRequest {
                        digest: digest.to_owned(),
                        offset,
                        ..BlobRequest::default()
                    };
                    tokio::time::timeout(QUERY_TIMEOUT, ask(&connection, request))
                        .await
                        .unwrap_or_else(|_| Err(Error::Lost("no answer in time".into())))
                        .map(Some)
                }
                Ok((_, BlobAnswer::Busy)) => {
                    busy = true;
                    Ok(None)
                }
                Ok(_) => Ok(None),
                Err(error) => Err(error),
            };
            match asked {
                Ok(Some((BlobAnswer::Found { size }, stream))) => {
                    return Ok(Some(PeerBlob {
                        size,
                        from: source.name(),
                        bytes: Box::new(stream),
                    }));
                }
                Ok(Some((BlobAnswer::Busy, _))) => busy = true,
                Ok(_) => {}
                Err(error) => failure = Some(format!("{}: {error}", source.addr)),
            }
            queries.extend(waiting.next().map(|source| self.query(source, digest)));
        }
        match failure {
            _ if busy => Err(io::Error::new(
                io::ErrorKind::ResourceBusy,
                "the nodes that have it are giving it to others",
            )),
            Some(failure) => Err(io::Error::other(failure)),
            None => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tries_all_managers_in_an_order_per_node() {
        let addr = |number: u16| SocketAddr::from(([10, 0, 0, 1], number));
        let known: Vec<Source> = (1..=500)
            .map(|number| Source {
                addr: addr(number),
                node: None,
                role: if number <= 3 {
                    NodeRole::Manager
                } else {
                    NodeRole::Worker
                },
            })
            .collect();
        let mut first = BTreeSet::new();
        for own in 1..=40 {
            let asked = order(addr(own), "sha256:a", known.clone());
            assert_eq!(asked.len(), 3 + MAX_WORKERS);
            assert_eq!(
                asked
                    .iter()
                    .filter(|source| source.role == NodeRole::Manager)
                    .count(),
                3
            );
            assert_eq!(asked, order(addr(own), "sha256:a", known.clone()));
            first.insert(asked[0].addr);
        }
        assert!(first.len() > 20, "{first:?}");
    }

    #[test]
    fn all_nodes_ask_the_same_manager_first() {
        let source = |number: u8, node: Option<NodeId>| Source {
            addr: SocketAddr::from(([10, 0, 0, number], 2377)),
            node,
            role: if number <= 5 {
                NodeRole::Manager
            } else {
                NodeRole::Worker
            },
        };
        let mut first = BTreeSet::new();
        for module in ["sha256:a", "sha256:b", "sha256:c", "sha256:d", "sha256:e"] {
            let known = (1..=9).map(|number| source(number, None)).collect();
            let asked = compilers(module, known);
            let named = (1..=9)
                .rev()
                .map(|number| source(number, Some(NodeId::default())));
            let addresses = |asked: &[Source]| asked.iter().map(|s| s.addr).collect::<Vec<_>>();
            assert_eq!(
                addresses(&asked),
                addresses(&compilers(module, named.collect()))
            );
            assert_eq!(asked.len(), 5, "workers are never asked for code");
            first.insert(asked[0].addr);
        }
        assert!(first.len() > 1, "{first:?}");
    }
}

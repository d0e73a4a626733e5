//! Connections between the home of some volumes and their standby.
//!
//! The standby dials for the snapshots, because only the side that dials chooses the window of a stream. The home
//! dials for its leases, so that they never wait behind files.
//!
//! Owns: these connections, and the standby's attempts to get the images.
//! Never: touches a file, or decides about a lease (`wsw_runtime::volumes`).

use super::Node;
use super::volume_backups::Users;
use super::volume_moves::transfer;
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use wsw_api::NodeId;
use wsw_api::id::JobId;
use wsw_api::time::Nanos;
use wsw_api::volume::lease::{Parting, RENEWAL_INTERVAL};
use wsw_net::{Close, Connection, FrameReceiver, FrameSender, Handler, Protocol};
use wsw_runtime::volumes::{Duty, Refusal, Volumes};
use wsw_shim_common::lease;

/// Size of a frame: the ages of all standbys of a swarm.
const MAX_FRAME: usize = 64 << 10;
/// Time for a connection, and for an answer. After it another connection may do better.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause before a connection is dialled again, and before a request that came too early is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Longest pause between connections for snapshots that fail one after the other.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(8);
/// Intervals at which a standby asks for an image that it could not get, and checks one that it has.
const IMAGE_RETRY_DELAY: Duration = Duration::from_secs(30);
const IMAGE_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Serialize, Deserialize)]
enum Request {
    /// Of a standby. After the answer the stream has the snapshots.
    Follow(JobId),
    /// Of a home, again and again.
    Renew(JobId),
    /// Of a manager.
    Ages,
    /// Of a home that goes, in place of [`Self::Renew`].
    Part(JobId, Parting),
}

#[derive(Serialize, Deserialize)]
enum Answer {
    Following,
    Lease(Result<(), Refusal>),
    Ages(Vec<(JobId, Nanos)>),
}

/// A connection that is closed when it is dropped, which also ends the thread that uses its stream.
struct Link {
    connection: Closing,
    requests: FrameSender<Request>,
    answers: FrameReceiver<Answer>,
}

struct Closing(Connection);

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.close(Close::Done, "");
    }
}

async fn in_time<T>(work: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    (timeout(ANSWER_TIMEOUT, work).await).unwrap_or_else(|_| Err("timed out".into()))
}

impl Link {
    async fn dial(node: &Weak<Node>, to: NodeId) -> Result<Self, String> {
        let node = node.upgrade().ok_or("the daemon stops")?;
        let connection = Closing(in_time(node.dial_bulk(to, Protocol::Standby)).await?);
        let open = async { connection.0.open().await.map_err(|error| error.to_string()) };
        let (send, receive) = in_time(open).await?;
        Ok(Self {
            connection,
            requests: FrameSender::new(send, MAX_FRAME),
            answers: FrameReceiver::new(receive, MAX_FRAME),
        })
    }

    async fn ask(&mut self, request: Request) -> Result<Answer, String> {
        in_time(async {
            (self.requests.send(&request).await).map_err(|error| error.to_string())?;
            let answer = self
                .answers
                .next()
                .await
                .map_err(|error| error.to_string())?;
            answer.ok_or_else(|| "the connection was closed".into())
        })
        .await
    }
}

/// Keeps the fences and the connections of all standbys, as long as the node exists.
pub(super) async fn keep(node: Weak<Node>, volumes: Volumes) {
    if let Some(containers) = node.upgrade().map(|node| node.containers()) {
        containers.execs_adopted().await;
    }
    let mut running: BTreeMap<Duty, AbortOnDropHandle<()>> = BTreeMap::new();
    while node.strong_count() > 0 {
        let own = volumes.clone();
        let Ok(duties) = tokio::task::spawn_blocking(move || own.keep_standbys()).await else {
            return;
        };
        running.retain(|duty, _| duties.contains(duty));
        for duty in duties {
            let begin = || tokio::spawn(fulfil(node.clone(), volumes.clone(), duty));
            (running.entry(duty)).or_insert_with(|| AbortOnDropHandle::new(begin()));
        }
        volumes.standbys_changed().await;
    }
}

async fn fulfil(node: Weak<Node>, volumes: Volumes, duty: Duty) {
    match duty {
        Duty::Renew(id, standby) => loop {
            let Err(why) = renew(&node, &volumes, id, standby).await;
            volumes.record_grant(id, lease::now(), Err(Refusal::Silent(why)));
            sleep(RETRY_DELAY).await;
        },
        Duty::Probe(id, home) => {
            while Link::dial(&node, home).await.is_err() {
                sleep(RETRY_DELAY).await;
            }
            volumes.record_probe(id);
        }
        Duty::Follow(id, home) => {
            let snapshots = async {
                let mut delay = RETRY_DELAY;
                loop {
                    let begun = Instant::now();
                    let is_refused = follow(&node, &volumes, id, home).await.is_ok();
                    let is_brief = is_refused && begun.elapsed() < MAX_RETRY_DELAY;
                    delay = if is_brief {
                        MAX_RETRY_DELAY.min(2 * delay)
                    } else {
                        RETRY_DELAY
                    };
                    sleep(delay).await;
                }
            };
            tokio::join!(snapshots, Box::pin(fetch_images(&node, &volumes, id))).0
        }
    }
}

/// Asks for leases until the connection fails.
async fn renew(
    node: &Weak<Node>,
    volumes: &Volumes,
    id: JobId,
    standby: NodeId,
) -> Result<std::convert::Infallible, String> {
    let mut link = Link::dial(node, standby).await?;
    loop {
        let (requested, begun) = (lease::now(), Instant::now());
        let parting = volumes.parting(id);
        let request = parting.map_or(Request::Renew(id), |it| Request::Part(id, it));
        let Answer::Lease(answer) = link.ask(request).await? else {
            return Err("its answer is no lease".into());
        };
        let interval = match answer {
            Err(Refusal::NoCopy | Refusal::Fetching) => RETRY_DELAY,
            _ => Duration::from_nanos(RENEWAL_INTERVAL),
        };
        volumes.record_grant(id, requested, answer);
        (volumes.rest_after(id, parting, interval.saturating_sub(begun.elapsed()))).await;
    }
}

/// Receives snapshots as long as one connection lasts. An error means that there was none.
async fn follow(
    node: &Weak<Node>,
    volumes: &Volumes,
    id: JobId,
    home: NodeId,
) -> Result<(), String> {
    let own = volumes.clone();
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || own.recover_standby(id)).await {
        tracing::warn!(%id, %error, "cannot apply the last snapshot of a standby");
    }
    let mut link = Link::dial(node, home).await?;
    link.ask(Request::Follow(id)).await?;
    let (streams, volumes) = (
        (link.requests.into_stream(), link.answers.into_stream()),
        volumes.clone(),
    );
    let (_streams, ended) = transfer(streams, move |(input, output)| {
        volumes.follow(id, home, input, output)
    })
    .await?;
    if let Err(error) = ended {
        link.connection.0.close(Close::Refused, &error.to_string());
    }
    Ok(())
}

/// Keeps the images of a standby's tasks on this node, so that a failover does not wait for them.
async fn fetch_images(node: &Weak<Node>, volumes: &Volumes, id: JobId) {
    let (mut fetched, mut next, mut failure) = (Vec::new(), Instant::now(), None);
    while let Some(runtime) = node.upgrade().map(|node| node.runtime.clone()) {
        let wanted = volumes.standby_images(id);
        if wanted != fetched || next <= Instant::now() {
            if wanted != fetched {
                volumes.set_image_state(id, Some(Refusal::Fetching));
            }
            let mut result = Ok(());
            for (volume, _) in &wanted {
                result = result.and(runtime.fetch_images(volume).await);
            }
            next = Instant::now()
                + if result.is_ok() {
                    IMAGE_INTERVAL
                } else {
                    IMAGE_RETRY_DELAY
                };
            let why = result.err().map(|it| wsw_api::volume::cut(&it.to_string()));
            (fetched, failure) = (wanted, why.map(Refusal::NoImage));
        }
        let paths = fetched
            .iter()
            .flat_map(|(_, images)| images)
            .flat_map(|it| &it.paths);
        let missing = first_missing(paths.cloned().collect()).await;
        volumes.set_image_state(id, failure.clone().or(missing.map(Refusal::NoPath)));
        drop(runtime);
        sleep(RETRY_DELAY).await;
    }
}

async fn first_missing(paths: Vec<String>) -> Option<String> {
    for path in paths {
        if !tokio::fs::try_exists(&path).await.unwrap_or(false) {
            return Some(wsw_api::volume::cut(&path));
        }
    }
    None
}

/// Returns the age of each copy that a node keeps as a standby; none of a node that does not answer.
pub(crate) async fn ages(node: &Arc<Node>, of: NodeId) -> Vec<(JobId, Nanos)> {
    if node.swarm_state().node_id() == Some(of) {
        return node.runtime.volumes().standby_ages();
    }
    let ask = async {
        Link::dial(&Arc::downgrade(node), of)
            .await?
            .ask(Request::Ages)
            .await
    };
    match ask.await {
        Ok(Answer::Ages(ages)) => ages,
        _ => Vec::new(),
    }
}

/// Answers homes, standbys and managers.
pub(super) struct Server(pub Weak<Node>);

impl Server {
    async fn answer(&self, connection: &Connection) -> Option<()> {
        let (peer, node) = (connection.peer()?.node, self.0.upgrade()?);
        let (volumes, users) = (node.runtime.volumes().clone(), Users(node.containers()));
        drop(node);
        let (send, receive) = timeout(ANSWER_TIMEOUT, connection.accept())
            .await
            .ok()?
            .ok()?;
        let mut answers = FrameSender::<Answer>::new(send, MAX_FRAME);
        let mut requests = FrameReceiver::<Request>::new(receive, MAX_FRAME);
        let grant = async |id, parting| {
            let volumes = volumes.clone();
            let granted =
                tokio::task::spawn_blocking(move || volumes.grant_lease(id, peer, parting));
            let failed =
                |error: &_| tracing::warn!(%id, %error, "cannot note the absence of a home");
            granted
                .await
                .ok()?
                .inspect_err(failed)
                .ok()
                .map(Answer::Lease)
        };
        let id = loop {
            let answer = match requests.next().await.ok()?? {
                Request::Follow(id) if volumes.is_standby(id, peer) => break id,
                Request::Follow(_) => return None,
                Request::Renew(id) => grant(id, None).await?,
                Request::Part(id, parting) => grant(id, Some(parting)).await?,
                Request::Ages => Answer::Ages(volumes.standby_ages()),
            };
            answers.send(&answer).await.ok()?;
        };
        answers.send(&Answer::Following).await.ok()?;
        let (streams, runtime) = (
            (answers.into_stream(), requests.into_stream()),
            Handle::current(),
        );
        let shipped = transfer(streams, move |(input, output)| {
            volumes.ship(id, (input, output), (&users, &runtime))
        });
        shipped.await.ok().map(drop)
    }
}

#[async_trait]
impl Handler for Server {
    async fn serve(&self, connection: Connection) {
        self.answer(&connection).await;
        connection.close(Close::Done, "");
    }
}

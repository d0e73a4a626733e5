//! One picture for all viewers of this daemon.
//!
//! Owns: the task that follows the cluster's state while somebody watches, and the bytes that all
//! viewers share.
//! Invariants: each difference is encoded once; a viewer that falls behind gets a whole picture
//! instead of growing a queue. Without viewers nothing runs.

use super::{Picture, unchanged};
use crate::backend::Backend;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::Result;
use wsw_api::access::User;
use wsw_planner::Store;

/// Time between two differences: ten a second look fluid, and changes in between are combined.
const UPDATE_INTERVAL: Duration = Duration::from_millis(100);
/// Differences that a viewer may lag behind. A whole picture is smaller than more of them.
const BACKLOG: usize = 16;
/// Time without a difference after which viewers get an empty one. Without it they could not
/// distinguish a quiet cluster from a lost connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// Picture that is followed while it has viewers.
#[derive(Default)]
pub struct Feed {
    shared: Mutex<Weak<Shared>>,
    /// Set for the picture of one user's stacks.
    user: Option<Arc<User>>,
}

struct Shared {
    state: Mutex<State>,
    /// Stops with the last viewer.
    follower: OnceLock<AbortOnDropHandle<()>>,
}

struct State {
    picture: Picture,
    /// None once the cluster's state cannot be followed any more.
    differences: Option<broadcast::Sender<Bytes>>,
}

/// One viewer's position in the differences.
struct Viewer {
    shared: Arc<Shared>,
    whole: Option<Bytes>,
    differences: broadcast::Receiver<Bytes>,
}

/// Returns what the viewers of a picture may see.
async fn read(backend: &dyn Backend, user: Option<&User>) -> Result<Store> {
    let whole = backend.known().await?;
    Ok(user.map(|user| whole.seen_by(user)).unwrap_or(whole))
}

impl Feed {
    pub fn of(user: Arc<User>) -> Self {
        Self {
            user: Some(user),
            ..Self::default()
        }
    }

    /// Returns the frames for one viewer: a whole picture, then differences until this node stops
    /// being a manager.
    pub async fn watch(&self, backend: &Arc<dyn Backend>) -> Result<BoxStream<'static, Bytes>> {
        let applied = backend.applied()?;
        let store = read(&**backend, self.user.as_deref()).await?;
        let shared = {
            let mut current = self.shared.lock();
            match current.upgrade().filter(|shared| shared.is_followed()) {
                Some(shared) => shared,
                None => {
                    let mut picture = Picture::default();
                    picture.advance(&store, backend.now());
                    let shared =
                        Shared::follow(picture, backend.clone(), self.user.clone(), applied);
                    *current = Arc::downgrade(&shared);
                    shared
                }
            }
        };
        let frames = stream::unfold(Viewer::new(shared), |viewer| async move {
            let mut viewer = viewer?;
            let bytes = viewer.next().await?;
            Some((bytes, Some(viewer)))
        });
        Ok(frames.boxed())
    }
}

impl Shared {
    fn follow(
        picture: Picture,
        backend: Arc<dyn Backend>,
        user: Option<Arc<User>>,
        applied: watch::Receiver<u64>,
    ) -> Arc<Self> {
        let shared = Arc::new(Self {
            state: Mutex::new(State {
                picture,
                differences: Some(broadcast::channel(BACKLOG).0),
            }),
            follower: OnceLock::new(),
        });
        let task = tokio::spawn(follow(Arc::downgrade(&shared), backend, user, applied));
        // The cell is empty: this is its only use.
        let _ = shared.follower.set(AbortOnDropHandle::new(task));
        shared
    }

    fn is_followed(&self) -> bool {
        self.state.lock().differences.is_some()
    }

    /// Returns the whole picture, and a receiver of all differences after it.
    fn subscribe(&self) -> Option<(Bytes, broadcast::Receiver<Bytes>)> {
        let mut state = self.state.lock();
        let differences = state.differences.as_ref()?.subscribe();
        Some((state.picture.whole(), differences))
    }
}

impl Viewer {
    fn new(shared: Arc<Shared>) -> Option<Self> {
        let (whole, differences) = shared.subscribe()?;
        Some(Self {
            shared,
            whole: Some(whole),
            differences,
        })
    }

    async fn next(&mut self) -> Option<Bytes> {
        if let Some(whole) = self.whole.take() {
            return Some(whole);
        }
        match self.differences.recv().await {
            Ok(difference) => Some(difference),
            Err(broadcast::error::RecvError::Closed) => None,
            Err(broadcast::error::RecvError::Lagged(_)) => {
                let (whole, differences) = self.shared.subscribe()?;
                self.differences = differences;
                Some(whole)
            }
        }
    }
}

/// Sends differences until the last viewer has left or the state ends.
async fn follow(
    shared: Weak<Shared>,
    backend: Arc<dyn Backend>,
    user: Option<Arc<User>>,
    mut applied: watch::Receiver<u64>,
) {
    // The first round compares with the state that the picture began with.
    applied.mark_changed();
    let mut sent = Instant::now();
    // An error says that this node has stopped being a manager; a timeout is no change.
    while !matches!(
        tokio::time::timeout(KEEPALIVE_INTERVAL, applied.changed()).await,
        Ok(Err(_))
    ) {
        let Ok(store) = read(&*backend, user.as_deref()).await else {
            break;
        };
        let Some(shared) = shared.upgrade() else {
            return;
        };
        {
            let mut state = shared.state.lock();
            let difference = state.picture.advance(&store, backend.now());
            let frames =
                difference.or_else(|| (sent.elapsed() >= KEEPALIVE_INTERVAL).then(unchanged));
            if let (Some(bytes), Some(viewers)) = (frames, &state.differences) {
                // Fails only while nobody listens, and then nobody needs it.
                let _ = viewers.send(bytes);
                sent = Instant::now();
            }
        }
        drop(shared);
        tokio::time::sleep(UPDATE_INTERVAL).await;
    }
    if let Some(shared) = shared.upgrade() {
        shared.state.lock().differences = None;
    }
}

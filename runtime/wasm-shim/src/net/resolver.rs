//! Resolves DNS names with the system's resolver, on threads of its own, with limits and a short cache.
//!
//! Owns: the number of running look-ups. The system's `getaddrinfo` is used so that `/etc/hosts`,
//! search domains and changes of `resolv.conf` apply as everywhere else on the node. Once the node has
//! replaced one of these files, the sandbox hides the new one, and the daemon is asked instead.
//! Invariants: a look-up that hangs occupies one of [`MAX_RUNNING`] threads and nothing else. A
//! guest waits at most [`DNS_TIMEOUT`].
//! Never: decides whether a name may be looked up.

use super::LookupError;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fs::File,
    io::ErrorKind,
    net::{IpAddr, ToSocketAddrs},
    os::unix::fs::MetadataExt,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{Semaphore, oneshot};

/// Look-ups that run at once in one shim. Each occupies a thread until the DNS server answers.
const MAX_RUNNING: usize = 8;
/// Time limit of a look-up, including its time in the queue. DNS servers have 10 s by default.
const DNS_TIMEOUT: Duration = Duration::from_secs(10);
/// Lifetime of a cached result, so that frequent requests do not cause as many look-ups.
const CACHE_TTL: Duration = Duration::from_secs(5);
const MAX_CACHED: usize = 1_024;
/// Largest number of addresses used per name.
const MAX_ADDRESSES: usize = 32;
/// `getaddrinfo` is known to need up to 64 KiB.
const STACK: usize = 256 << 10;
/// Bytes of a name (RFC 1035).
const MAX_NAME: usize = 253;

pub(super) type LookupResult = Result<Vec<IpAddr>, LookupError>;
type Look = dyn Fn(&str) -> std::io::Result<Vec<IpAddr>> + Send + Sync;

/// Resolver of a shim.
pub struct Resolver {
    look: Arc<Look>,
    running: Arc<Semaphore>,
    cache: Mutex<BTreeMap<String, (Instant, Vec<IpAddr>)>>,
}

/// Returns true when the text has the form of a host name; other text never reaches the system's
/// resolver.
pub fn is_name(text: &str) -> bool {
    let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    (1..=MAX_NAME + 1).contains(&text.len()) && text.bytes().all(plain)
}

/// Returns true if the node has replaced a file of its resolver, as network managers and editors do.
/// Landlock refuses the new file, and a mount namespace keeps showing the old one.
pub(super) fn is_outdated() -> bool {
    let is_replaced = |path: &str| match File::open(path).and_then(|file| file.metadata()) {
        Ok(status) => status.nlink() == 0,
        Err(error) => error.kind() == ErrorKind::PermissionDenied,
    };
    is_replaced("/etc/resolv.conf") || is_replaced("/etc/hosts")
}

impl Resolver {
    /// Creates a resolver that uses the system's.
    pub fn system() -> Self {
        Self::new(|name| {
            Ok((name, 0)
                .to_socket_addrs()?
                .map(|address| address.ip().to_canonical())
                .collect())
        })
    }

    pub(super) fn new(
        look: impl Fn(&str) -> std::io::Result<Vec<IpAddr>> + Send + Sync + 'static,
    ) -> Self {
        Self {
            look: Arc::new(look),
            running: Arc::new(Semaphore::new(MAX_RUNNING)),
            cache: Mutex::default(),
        }
    }

    /// Resolves a name. `elsewhere` is tried first, and gives none to leave it to this resolver.
    pub async fn resolve(
        &self,
        name: &str,
        elsewhere: impl Future<Output = Option<LookupResult>>,
    ) -> LookupResult {
        if let Some((at, found)) = self.cache.lock().get(name)
            && at.elapsed() < CACHE_TTL
        {
            return Ok(found.clone());
        }
        let look_up = async {
            match elsewhere.await {
                Some(found) => found,
                None => self.look_up(name).await,
            }
        };
        let found = tokio::time::timeout(DNS_TIMEOUT, look_up)
            .await
            .map_err(|_| LookupError::Late)??;
        let mut cache = self.cache.lock();
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.insert(name.to_owned(), (Instant::now(), found.clone()));
        Ok(found)
    }

    async fn look_up(&self, name: &str) -> LookupResult {
        let permit = self
            .running
            .clone()
            .acquire_owned()
            .await
            .map_err(|_| LookupError::Busy)?;
        let (send, answer) = oneshot::channel();
        let (look, name) = (self.look.clone(), name.to_owned());
        let thread = move || {
            let _ = send.send(look(&name));
            drop(permit);
        };
        std::thread::Builder::new()
            .name("lookup".to_owned())
            .stack_size(STACK)
            .spawn(thread)
            .map_err(|error| LookupError::Failed(error.to_string()))?;
        let answer = answer
            .await
            .map_err(|_| LookupError::Failed("the look-up was interrupted".to_owned()))?;
        let mut found = answer.map_err(|error| LookupError::Failed(error.to_string()))?;
        let mut seen = std::collections::BTreeSet::new();
        found.retain(|address| seen.insert(*address));
        found.truncate(MAX_ADDRESSES);
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::ready;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn accepts_only_host_names() {
        for (text, want) in [
            ("a.example", true),
            ("_srv.a-b.example.", true),
            ("", false),
            ("a b", false),
            ("a\0b", false),
            ("ä.example", false),
        ] {
            assert_eq!(is_name(text), want, "{text:?}");
        }
        assert!(!is_name(&"a".repeat(255)));
    }

    #[tokio::test]
    async fn resolves_localhost_and_caches_results() {
        let found = Resolver::system()
            .resolve("localhost", ready(None))
            .await
            .unwrap();
        assert!(
            found.iter().all(IpAddr::is_loopback) && !found.is_empty(),
            "{found:?}"
        );
        let look_ups = Arc::new(AtomicUsize::new(0));
        let count = look_ups.clone();
        let resolver = Resolver::new(move |_| {
            count.fetch_add(1, Ordering::SeqCst);
            Ok(vec![IpAddr::from([192, 0, 2, 1]); 3])
        });
        for _ in 0..3 {
            assert_eq!(
                resolver.resolve("a.example", ready(None)).await.unwrap(),
                [IpAddr::from([192, 0, 2, 1])]
            );
        }
        assert_eq!(look_ups.load(Ordering::SeqCst), 1);
        let broken = Resolver::new(|_| Err(std::io::Error::other("no such name")));
        assert_eq!(
            broken.resolve("b.example", ready(None)).await,
            Err(LookupError::Failed("no such name".to_owned()))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn look_ups_time_out_when_the_server_hangs() {
        let resolver = Resolver::new(|_| {
            loop {
                std::thread::park();
            }
        });
        assert_eq!(
            resolver.resolve("slow.example", ready(None)).await,
            Err(LookupError::Late)
        );
    }
}

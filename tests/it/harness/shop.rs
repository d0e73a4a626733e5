//! PostgreSQL and uploads in a Compose project, with clients that write all the time.
//!
//! Owns: the database's service, and the record of what was acknowledged.
//! Invariants: writes are numbered from 1 without gaps. Before each one a client checks that the earlier
//! ones are there, on whatever node a server answers.

use super::programs::program_images;
use super::wait::until;
use super::{Cluster, Node};
use parking_lot::Mutex;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// The volumes of the project `app`.
pub const ROWS: &str = "app_rows";
pub const FILES: &str = "app_files";

/// Pause between two attempts of a client.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which a client gives an attempt up.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Serves for half a second after its stop signal, and notes its start and its end. Its socket is in the
/// volume, so that clients reach every server that runs. A killed one has left its lock files.
const SERVER: &str = r#"
    bin=$(echo /usr/lib/postgresql/*/bin); cd /data
    echo start $(hostname) >>journal
    trap 'echo end $(hostname) >>journal' EXIT
    trap exit INT
    if [ ! -d db ]; then
        busybox rm -rf new
        $bin/initdb --auth=trust --no-locale --no-sync --wal-segsize=1 new && busybox mv new db || exit
    fi
    busybox rm -f db/postmaster.pid .s.*.lock
    $bin/postgres -D db -k /data -h '' -c shared_buffers=16MB -c max_wal_size=16MB -c recovery_init_sync_method=syncfs &
    trap "busybox usleep 500000; kill -INT $!; wait" INT
    wait"#;

/// Value of `command` for a script.
pub fn script(script: &str) -> String {
    let words = serde_json::json!(["sh", "-c", script]);
    words.to_string().replace('$', "$$")
}

/// Keys of the database's service.
pub fn database(fails: bool) -> String {
    let server = if fails { "exit 1" } else { SERVER };
    let server = server.replace('\'', r"'\''");
    let command = script(&format!(
        "busybox chown web /data && exec busybox su web -c '{server}'"
    ));
    format!("image: shop/postgres, user: root, command: {command}, volumes: ['rows:/data']")
}

/// Loads the database's image on all nodes.
pub fn load_database(cluster: &Cluster) {
    let [.., image] = program_images(cluster.manager.directory());
    for node in cluster.nodes() {
        node.wsw(&["load", "-q", "-i", &image.to_string_lossy()])
            .ok();
    }
}

/// Notes of the servers that have run on the node's copy of the database.
pub fn journal(node: &Node) -> String {
    std::fs::read_to_string(node.volume(ROWS).join("journal")).unwrap_or_default()
}

/// Checks that no server has started on the node's copy before another one has ended.
#[track_caller]
pub fn assert_one_server(node: &Node) {
    let journal = journal(node);
    let lines: Vec<&str> = journal.split_inclusive('\n').collect();
    for pair in lines.windows(2) {
        let ended = pair[1].strip_prefix("end ").filter(|id| id.ends_with('\n'));
        assert!(
            ended.is_none_or(|id| pair[0].strip_prefix("start ") == Some(id)),
            "two servers have written to {ROWS} at once:\n{journal}"
        );
    }
}

/// A thread that repeats a check until it fails.
pub struct Watch {
    stop: Arc<AtomicBool>,
    offence: Arc<Mutex<Option<String>>>,
    thread: Option<JoinHandle<()>>,
}

impl Watch {
    pub fn start(mut check: impl FnMut() -> Result<(), String> + Send + 'static) -> Self {
        let (stop, offence) = (Arc::<AtomicBool>::default(), Arc::<Mutex<_>>::default());
        let (is_stopped, found) = (stop.clone(), offence.clone());
        let thread = Some(std::thread::spawn(move || {
            while !is_stopped.load(Ordering::Relaxed) {
                if let Err(offence) = check() {
                    *found.lock() = Some(offence);
                    return;
                }
                std::thread::sleep(WRITE_INTERVAL);
            }
        }));
        Self {
            stop,
            offence,
            thread,
        }
    }

    #[track_caller]
    pub fn assert_fine(&self) {
        if let Some(offence) = self.offence.lock().clone() {
            panic!("{offence}");
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

#[derive(Default, Clone, Copy, PartialEq)]
struct Record {
    /// Last write that has to be there.
    last: u64,
    /// The same for the snapshot that is being restored.
    restoring: Option<u64>,
    /// Acknowledged writes, with those that a restore has taken back.
    total: u64,
}

/// A client that writes all the time.
pub struct Writes {
    record: Arc<Mutex<Record>>,
    pub watch: Watch,
}

impl Writes {
    /// `write` checks the writes up to one number, and makes that of another. It returns true for an
    /// acknowledgement, and an error for a loss.
    fn start<T: Send + 'static>(
        servers: Vec<T>,
        write: impl Fn(&T, u64, u64) -> Result<bool, String> + Send + 'static,
    ) -> Self {
        let record = Arc::<Mutex<Record>>::default();
        let shared = record.clone();
        let watch = Watch::start(move || {
            for server in &servers {
                let before = *shared.lock();
                let needed = before.last.min(before.restoring.unwrap_or(u64::MAX));
                let answer = write(server, needed, before.last + 1);
                let mut record = shared.lock();
                // An attempt does not count if a restore has begun or ended meanwhile.
                if *record == before && answer? {
                    (record.last, record.total) = (record.last + 1, record.total + 1);
                }
            }
            Ok(())
        });
        Self { record, watch }
    }

    /// Commits rows to the database.
    pub fn rows(cluster: &Cluster) -> Self {
        let socket = |node: &Node| node.volume(ROWS).join(".s.PGSQL.5432");
        Self::start(
            cluster.nodes().map(socket).collect(),
            |socket, needed, next| {
                let query = format!(
                    "create table if not exists rows (id bigint primary key);
                 insert into rows values ({next}) on conflict do nothing;
                 select count(*) from rows where id <= {needed}"
                );
                match sql(socket, &query) {
                    Ok(found) if found == needed.to_string() => Ok(true),
                    Ok(found) => Err(format!(
                        "{} has {found} of {needed} acknowledged commits",
                        socket.display()
                    )),
                    Err(_) => Ok(false),
                }
            },
        )
    }

    /// Uploads files. A server stores one for `keep` with its number, and sends it for `/read/NUMBER`.
    pub fn files(servers: Vec<SocketAddr>, keep: &'static str) -> Self {
        Self::start(servers, move |server, needed, next| {
            let get = |path: String| request(server, &path).unwrap_or_default();
            let is_done = |answer: &str| answer.get(8..13) == Some(" 200 ");
            if needed > 0 {
                let last = get(format!("/read/{needed}"));
                if last.contains("No such file") || last.get(8..13) == Some(" 404 ") {
                    return Err(format!("{server} lacks the acknowledged upload {needed}"));
                } else if !is_done(&last) {
                    return Ok(false);
                }
            }
            Ok(is_done(&get(format!("{keep}{next}"))))
        })
    }

    /// Number of the last write that has to be there.
    pub fn last(&self) -> u64 {
        self.record.lock().last
    }

    /// Number of all acknowledged writes.
    pub fn total(&self) -> u64 {
        self.record.lock().total
    }

    /// Waits until a write that begins after this call is acknowledged.
    #[track_caller]
    pub fn goes_on(&self) {
        let before = self.total();
        until("writes to be acknowledged", || {
            self.watch.assert_fine();
            (self.total() > before + 1)
                .then_some(())
                .ok_or("none were".into())
        });
    }

    /// Runs the restore of a snapshot that has the writes up to `last`. `restore` returns true if it has
    /// replaced the data.
    pub fn restore(&self, last: u64, restore: impl FnOnce() -> bool) {
        self.record.lock().restoring = Some(last);
        let is_replaced = restore();
        let mut record = self.record.lock();
        record.restoring = None;
        if is_replaced {
            record.last = last;
        }
    }
}

/// Returns the answer with its head.
fn request(server: &SocketAddr, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(server, ANSWER_TIMEOUT)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    let head = format!("GET {path} HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n\r\n");
    stream.write_all(head.as_bytes())?;
    io::read_to_string(stream)
}

/// Runs statements as one transaction, in version 3 of PostgreSQL's protocol. Returns the last value,
/// once the transaction is committed.
pub fn sql(socket: &Path, query: &str) -> io::Result<String> {
    let framed = |body: &[u8]| [&(body.len() as u32 + 4).to_be_bytes()[..], body].concat();
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    let startup = framed(b"\0\x03\0\0user\0web\0database\0postgres\0\0");
    let query = framed(format!("{query}\0").as_bytes());
    stream.write_all(&[&startup[..], b"Q", &query, b"X", &framed(b"")].concat())?;
    let mut value = None;
    loop {
        let mut head = [0; 5];
        stream.read_exact(&mut head)?;
        let [kind, length @ ..] = head;
        let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
        stream.read_exact(&mut body)?;
        match (kind, &value) {
            (b'E', _) => return Err(io::Error::other(String::from_utf8_lossy(&body))),
            (b'D', _) => value = Some(String::from_utf8_lossy(&body[6..]).into_owned()),
            (b'Z', Some(value)) => return Ok(value.clone()),
            _ => {}
        }
    }
}

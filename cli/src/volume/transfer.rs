//! `volume import` and `export`: the client's side of the mirror, with its progress and the pause between
//! its passes.

use std::{
    cell::{Cell, RefCell},
    io::{self, Write},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    sync::{mpsc, oneshot},
};
use tokio_util::io::SyncIoBridge;
use wsw_api::volume::transfer::PROJECT_DIGEST;
use wsw_archive::mirror::{self, Observer};
use wsw_engine_types::human_size::human_size;

use super::{cluster, contents};
use crate::{
    Session,
    args::Matches,
    errors::{Error, os_text},
    output,
    service::progress::{Display, Line},
};

/// Time between two lines of progress, on a terminal and in a log.
const INTERVALS: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));

const QUEUED_BUFFERS: usize = 4;
/// Time for which an interrupted export is waited for.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// A copy between a volume and a directory.
#[derive(Default)]
pub struct Transfer {
    pub volume: String,
    /// Node of a volume without a claim; empty for that of the daemon.
    pub node: String,
    pub path: PathBuf,
    /// The path is one of the node, not of the client.
    pub is_on_node: bool,
    pub replaces: bool,
    /// Digest of the client's files, which the volume remembers.
    pub digest: String,
    pub pause: Pause,
    pub quiet: bool,
}

/// What happens after the first pass.
#[derive(Default)]
pub enum Pause {
    #[default]
    None,
    UntilEnter,
    Command(String),
}

impl Transfer {
    fn of(matches: &Matches) -> Result<Self, Error> {
        let [volume, place] = matches.args.as_slice() else {
            return Err(Error::plain("name a volume and a directory"));
        };
        let on_node = node_and_path(place);
        let (node, path) = match (on_node, matches.text_or("node", "")) {
            (None, node) => (node, place.as_str()),
            (Some(both), "") => both,
            _ => return Err(Error::plain("--node: the path names a node already")),
        };
        let pause = match (matches.on("wait"), matches.text_or("stop", "")) {
            (false, "") => Pause::None,
            (true, "") => Pause::UntilEnter,
            (false, command) => Pause::Command(command.to_owned()),
            (true, _) => return Err(Error::plain("use either --wait or --stop")),
        };
        Ok(Self {
            volume: volume.clone(),
            node: node.to_owned(),
            path: path.into(),
            is_on_node: on_node.is_some(),
            pause,
            quiet: matches.on("quiet"),
            ..Self::default()
        })
    }

    /// Returns the name under which the volume's earlier files are set aside, if it had any.
    pub async fn import(self, session: &Session) -> Result<Option<String>, Error> {
        let failed = format!(
            "{} was not imported into volume {}",
            self.path.display(),
            self.volume
        );
        let query = vec![
            ("force", self.replaces.to_string()),
            ("labels", json!({PROJECT_DIGEST: self.digest}).to_string()),
        ];
        let exchange: Exchange =
            |path, input, output, progress| mirror::upload(path, input, output, progress);
        self.run(session, ("import", query), exchange, &failed)
            .await
    }

    async fn export(self, session: &Session) -> Result<(), Error> {
        let failed = format!(
            "volume {} was not exported to {}",
            self.volume,
            self.path.display()
        );
        let exchange: Exchange = |path, input, output, progress| {
            mirror::download(path, input, output, progress).map(|()| None)
        };
        let done = self.run(session, ("export", Vec::new()), exchange, &failed);
        done.await.map(drop)
    }

    async fn run(
        self,
        session: &Session,
        (action, mut query): (&str, Vec<(&str, String)>),
        exchange: Exchange,
        failed: &str,
    ) -> Result<Option<String>, Error> {
        query.push(("node", self.node.clone()));
        let path = self.path.to_string_lossy().into_owned();
        query.extend(self.is_on_node.then_some(("path", path)));
        let route = format!("{}/{action}", cluster::path(&self.volume));
        let connection = match session.client.hijack(&route, &query, None).await {
            Err(Error::Daemon { message, .. }) if message == "page not found" => {
                return Err(Error::Plain(format!(
                    "{failed}: the daemon is too old for this; upgrade it"
                )));
            }
            connection => connection?,
        };
        let (input, output) = tokio::io::split(TokioIo::new(connection));
        let input = SyncIoBridge::new(input);
        let output = Box::new(Queued::new(output));
        let (interrupted, (done, mut copied)) =
            (Arc::new(AtomicBool::new(false)), oneshot::channel());
        let input = Box::new(Interruptible(input, Arc::clone(&interrupted)));
        let copy = move || {
            let progress = Progress::new(self.volume, self.pause, self.quiet);
            let aside = match self.is_on_node {
                true => mirror::supervise(input, output, &progress)?,
                false => exchange(&self.path, input, output, &progress)?,
            };
            progress.show("copied");
            Ok(aside)
        };
        // A thread that the exit does not wait for: it may be reading the terminal.
        std::thread::Builder::new().spawn(move || drop(done.send(copy())))?;
        let copied = tokio::select! {
            copied = &mut copied => copied,
            // An export removes its incomplete files. For an import the daemon does.
            _ = tokio::signal::ctrl_c(), if action == "export" => {
                interrupted.store(true, Ordering::Relaxed);
                let late = |_| Error::Plain(format!("{failed}: interrupted; the directory may be incomplete"));
                tokio::time::timeout(CLEANUP_TIMEOUT, copied).await.map_err(late)?
            }
        };
        let copied: io::Result<_> = copied.unwrap_or_else(|it| Err(io::Error::other(it)));
        copied.map_err(|error| Error::Plain(format!("{failed}: {}", os_text(&error))))
    }
}

/// The side of a transfer that has the client's files.
type Exchange = fn(
    &Path,
    Box<dyn io::Read + Send>,
    Box<dyn Write + Send>,
    &dyn Observer,
) -> io::Result<Option<String>>;

/// Splits `NODE:/path`.
fn node_and_path(text: &str) -> Option<(&str, &str)> {
    let (node, path) = text.split_once(':')?;
    let is_node = !node.is_empty() && !node.contains(['/', '\\']);
    is_node.then_some((node, path))
}

/// Runs `volume import`.
pub async fn import(session: Session, matches: Matches) -> Result<(), Error> {
    let mut transfer = Transfer::of(&matches)?;
    transfer.replaces = matches.on("force");
    if !transfer.is_on_node {
        if transfer.path.is_file() && !transfer.volume.ends_with(mirror::ONE_FILE) {
            let path = transfer.path.display();
            return Err(Error::Plain(format!("{path} is not a directory")));
        }
        let found = contents::of(&transfer.path);
        transfer.digest = found.map_err(Error::Plain)?.digest;
    }
    let (name, node) = (transfer.volume.clone(), transfer.node.clone());
    if let Some(aside) = transfer.import(&session).await? {
        output::warn(&format!(
            "The earlier files are kept as {aside} on the volume's node; `wsw volume rm {aside}` there deletes them."
        ));
    }
    // Without a claim, a service could get an empty volume of this name on another node.
    if cluster::claimed(&session)
        .await
        .is_ok_and(|all| !all.contains(&name))
    {
        let query = [("node", if node.is_empty() { "self".into() } else { node })];
        let route = cluster::path(&name) + "/claim";
        if let Err(error) = session.client.post(&route, &query, None).await {
            output::warn(&format!("WARNING: volume {name} has no claim: {error}"));
        }
    }
    output::line(&name)
}

/// Runs `volume export`.
pub async fn export(session: Session, matches: Matches) -> Result<(), Error> {
    let transfer = Transfer::of(&matches)?;
    let (name, is_local) = (transfer.volume.clone(), !transfer.is_on_node);
    transfer.export(&session).await?;
    if is_local && !crate::platform::is_root_on_linux() {
        output::warn(
            "WARNING: the exported files belong to you. Only root on Linux, or an export to NODE:/path, keeps owners, devices and extended attributes.",
        );
    }
    output::line(&name)
}

/// Fails once the flag is set.
struct Interruptible<R>(R, Arc<AtomicBool>);

impl<R: io::Read> io::Read for Interruptible<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.1.load(Ordering::Relaxed) {
            true => Err(io::Error::other("interrupted")),
            false => self.0.read(buffer),
        }
    }
}

/// Hands its bytes to a task that writes them, so that the sender is not woken for each part of a buffer.
/// Dropping it closes that direction of the connection.
struct Queued(mpsc::Sender<Vec<u8>>);

impl Queued {
    fn new(mut output: impl AsyncWrite + Send + Unpin + 'static) -> Self {
        let (sender, mut queue) = mpsc::channel::<Vec<u8>>(QUEUED_BUFFERS);
        tokio::spawn(async move {
            while let Some(bytes) = queue.recv().await {
                output.write_all(&bytes).await?;
                output.flush().await?;
            }
            output.shutdown().await
        });
        Self(sender)
    }
}

impl Write for Queued {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(bytes.to_vec());
        sent.map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Progress {
    volume: String,
    display: RefCell<Display>,
    bytes: Cell<u64>,
    shown: Cell<Instant>,
    pause: Cell<Pause>,
}

impl Progress {
    fn new(volume: String, pause: Pause, quiet: bool) -> Self {
        Self {
            volume,
            display: RefCell::new(Display::new(quiet)),
            bytes: Cell::new(0),
            shown: Cell::new(Instant::now()),
            pause: Cell::new(pause),
        }
    }

    fn show(&self, step: &str) {
        let action = format!("{step} {}", human_size(self.bytes.get() as f64));
        // The copy goes on without a reader.
        let _ = (self.display.borrow_mut()).show(Line::action(&self.volume, action));
        self.shown.set(Instant::now());
    }
}

impl Observer for Progress {
    fn progress(&self, bytes: u64) {
        self.bytes.set(bytes);
        let waited = self.shown.get().elapsed();
        if waited > INTERVALS.0 && (waited > INTERVALS.1 || output::stdout_is_terminal()) {
            self.show("copying,");
        }
    }

    fn copied(&self) -> io::Result<()> {
        let pause = self.pause.take();
        if !matches!(pause, Pause::None) {
            let size = human_size(self.bytes.get() as f64);
            let done = format!("first pass done, {size}");
            let _ = self.display.borrow_mut().message_for(&self.volume, &done);
        }
        match pause {
            Pause::None => Ok(()),
            Pause::UntilEnter => {
                output::warn(
                    "Stop what writes to these files, then press Enter for the last pass.",
                );
                match io::stdin().read_line(&mut String::new())? {
                    0 => Err(io::Error::other("--wait: the input has ended")),
                    _ => Ok(()),
                }
            }
            Pause::Command(line) => {
                let mut command = std::process::Command::new("sh");
                match command.args(["-c", &line]).stdout(io::stderr()).status()? {
                    status if status.success() => Ok(()),
                    status => Err(io::Error::other(format!("--stop: {status}"))),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_colon_names_a_node_only_before_the_first_slash() {
        assert_eq!(node_and_path("n1:/srv/a:b"), Some(("n1", "/srv/a:b")));
        for local in ["data", "./a:b", "/srv/a:/b", ":a"] {
            assert_eq!(node_and_path(local), None);
        }
    }
}

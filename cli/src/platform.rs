//! Calls of the operating system: sockets, terminals, signals and owners of files. They work on Linux and
//! macOS.

use std::fs::{DirBuilder, File, FileType, Metadata, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt, fchown};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Signal as ProcessSignal, kill_current_process_group};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::net::UnixStream;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use wsw_api::exec::Size;

/// Signals that are forwarded to a task. docker forwards every signal that can be caught; these are
/// the ones that users send.
const FORWARDED: [(&str, SignalKind); 4] = [
    ("SIGHUP", SignalKind::hangup()),
    ("SIGINT", SignalKind::interrupt()),
    ("SIGQUIT", SignalKind::quit()),
    ("SIGTERM", SignalKind::terminate()),
];

/// Connects to the daemon's socket.
pub async fn connect(socket: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(socket).await
}

/// Keeps other users from the file that standard output is redirected to. Some file systems have no modes.
pub fn make_output_private() {
    let file = io::stdout().as_fd().try_clone_to_owned().map(File::from);
    if let Ok(file) = file
        && file.metadata().is_ok_and(|it| it.is_file())
    {
        let _ = file.set_permissions(Permissions::from_mode(0o600));
    }
}

/// Returns the window size of the terminal at standard input.
pub fn input_size() -> Option<Size> {
    window_size(io::stdin())
}

/// Returns the window size of the terminal at standard output.
pub fn output_size() -> Option<Size> {
    window_size(io::stdout())
}

fn window_size(stream: impl AsFd) -> Option<Size> {
    let size = tcgetwinsize(stream).ok()?;
    Some(Size {
        height: size.ws_row,
        width: size.ws_col,
    })
}

/// Reports changes of the window size.
pub struct WindowChanges(Signal);

impl WindowChanges {
    pub fn new() -> io::Result<Self> {
        signal(SignalKind::window_change()).map(Self)
    }

    pub async fn next(&mut self) -> Option<()> {
        self.0.recv().await
    }
}

static FORWARDS_SIGNALS: AtomicBool = AtomicBool::new(false);

/// True after a call of [`forwarded_signals`].
pub fn forwards_signals() -> bool {
    FORWARDS_SIGNALS.load(Ordering::Relaxed)
}

/// Catches signals for a task and sends their names.
pub fn forwarded_signals() -> io::Result<mpsc::Receiver<&'static str>> {
    FORWARDS_SIGNALS.store(true, Ordering::Relaxed);
    let (send, receive) = mpsc::channel(FORWARDED.len());
    for (name, kind) in FORWARDED {
        let (mut signals, send) = (signal(kind)?, send.clone());
        tokio::spawn(async move {
            while signals.recv().await.is_some() && send.send(name).await.is_ok() {}
        });
    }
    Ok(receive)
}

/// Reports that the process goes on after it was stopped.
pub struct Continuations(Signal);

impl Continuations {
    pub fn new() -> io::Result<Self> {
        signal(SignalKind::from_raw(ProcessSignal::CONT.as_raw())).map(Self)
    }

    pub async fn next(&mut self) -> Option<()> {
        self.0.recv().await
    }
}

/// Stops the programs of this command line as Ctrl-Z does outside of raw mode. Returns when the
/// shell continues them; at once if there is no shell that could.
pub fn suspend() -> io::Result<()> {
    kill_current_process_group(ProcessSignal::TSTP)?;
    Ok(())
}

/// Raw mode of standard input; restores the previous mode on drop.
pub struct RawMode(Termios);

impl RawMode {
    /// Enables raw mode; `None` if standard input is no terminal.
    pub fn set() -> Option<Self> {
        let mode = Self(tcgetattr(io::stdin()).ok()?);
        mode.apply().ok()?;
        Some(mode)
    }

    /// Enables raw mode again after another program has changed the mode.
    pub fn renew(&self) {
        // An error means that the terminal is gone, which reading it reports.
        let _ = self.apply();
    }

    fn apply(&self) -> io::Result<()> {
        let mut raw = self.0.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(())
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Runs `read` while the terminal at standard input does not echo. `discard` drops the input that
/// was typed before.
pub fn without_echo<T>(discard: bool, read: impl FnOnce() -> T) -> io::Result<T> {
    let action = if discard {
        OptionalActions::Flush
    } else {
        OptionalActions::Now
    };
    let stdin = io::stdin();
    let before = tcgetattr(&stdin)?;
    let mut silent = before.clone();
    silent.local_modes -= LocalModes::ECHO;
    tcsetattr(&stdin, action, &silent)?;
    let result = read();
    tcsetattr(&stdin, action, &before)?;
    Ok(result)
}

/// Creates a directory and its parents, accessible to their owner only.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Copies owner and mode of a file that `file` is going to replace.
pub fn keep_access(before: &Metadata, file: &File) -> io::Result<()> {
    let own = file.metadata()?;
    if (own.uid(), own.gid()) != (before.uid(), before.gid()) {
        // Only root may change the owner. For others, the file becomes their own, as with docker.
        let _ = fchown(file, Some(before.uid()), Some(before.gid()));
    }
    file.set_permissions(before.permissions())
}

/// Returns the user and group that a file has in a container. Elsewhere than on Linux, Docker's virtual
/// machine hides them.
pub fn owner(status: &Metadata) -> Option<(u32, u32)> {
    cfg!(target_os = "linux").then(|| (status.uid(), status.gid()))
}

pub fn permissions(status: &Metadata) -> u32 {
    status.mode() & 0o777
}

/// Returns the user of this process.
pub fn user() -> u32 {
    rustix::process::geteuid().as_raw()
}

pub fn is_root_on_linux() -> bool {
    cfg!(target_os = "linux") && user() == 0
}

/// Names the type of a file that is neither regular, nor a directory, nor a link.
pub fn special_file(kind: FileType) -> &'static str {
    if kind.is_fifo() {
        "a named pipe (FIFO)"
    } else if kind.is_socket() {
        "a socket"
    } else if kind.is_char_device() {
        "a character device file"
    } else {
        "a block device file"
    }
}

//! The user's terminal, and a connection that carries its input and output (`exec`, `attach`).
//!
//! Owns: the window size, the input, and copying in both directions.
//! Invariant: a thread reads standard input, because the read blocks; it ends with the process.
//! Never: depends on the program at the other end.

use std::io::{IsTerminal, Read, Write};

use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncWriteExt, WriteHalf};
use tokio::sync::mpsc;
use wsw_api::exec::{Escape, Size};

use super::{
    client::Client,
    errors::Error,
    output,
    platform::{self, WindowChanges},
    settings,
    stream::{Channel, Reader},
};

/// Size of one read from standard input.
const PIECE: usize = 32 << 10;
/// Number of chunks that wait to be sent; a slow daemon blocks the reading.
const PIECES: usize = 4;

pub fn stdin_is_terminal() -> bool {
    std::io::stdin().is_terminal()
}

/// Returns the window size; `None` if standard output is no terminal.
pub fn size() -> Option<Size> {
    platform::output_size().filter(|size| size.height > 0 && size.width > 0)
}

/// Returns the window size in the API's form.
pub fn console() -> Vec<u32> {
    size().map_or_else(
        || vec![0, 0],
        |size| vec![size.height.into(), size.width.into()],
    )
}

/// Returns the detach keys: those of the flag, or of docker's `config.json`; empty for docker's
/// default.
pub fn keys(flag: Option<&str>) -> String {
    match flag.filter(|keys| !keys.is_empty()) {
        Some(keys) => keys.to_owned(),
        None => settings::text("detachKeys"),
    }
}

/// Builds the detector of the detach keys.
pub fn escape(keys: &str) -> Escape {
    let parsed = if keys.is_empty() {
        Ok(Vec::new())
    } else {
        wsw_api::exec::detach_keys(keys)
    };
    Escape::new(&parsed.unwrap_or_default())
}

/// Reports the window size to the daemon now and after every change. Never returns without an
/// error.
pub async fn follow_size(client: &Client, path: &str) -> Result<(), Error> {
    let mut changes = WindowChanges::new()?;
    loop {
        if let Some(size) = size() {
            report_size(client, path, size).await;
        }
        if changes.next().await.is_none() {
            std::future::pending::<()>().await;
        }
    }
}

/// Reports a larger window than there is. The right size, which has to follow, makes a program that
/// runs already draw its screen again.
pub async fn disturb_size(client: &Client, path: &str) {
    if let Some(size) = size() {
        let larger = Size {
            height: size.height.saturating_add(1),
            width: size.width.saturating_add(1),
        };
        report_size(client, path, larger).await;
    }
}

async fn report_size(client: &Client, path: &str, size: Size) {
    let query = [
        ("h", size.height.to_string()),
        ("w", size.width.to_string()),
    ];
    // Ignore errors: the process may have exited already.
    let _ = client.post(path, &query, None).await;
}

/// Reads standard input in a thread of its own.
pub fn read_stdin() -> mpsc::Receiver<Vec<u8>> {
    let (send, received) = mpsc::channel(PIECES);
    std::thread::spawn(move || {
        let (mut stdin, mut piece) = (std::io::stdin().lock(), vec![0; PIECE]);
        while let Ok(read @ 1..) = stdin.read(&mut piece) {
            if send.blocking_send(piece[..read].to_vec()).is_err() {
                break;
            }
        }
    });
    received
}

/// Reason why a connection closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The remote side has finished.
    Over,
    /// The user pressed the detach keys.
    Detached,
}

/// Options of a connection.
pub struct StdioCopy {
    /// Sends standard input.
    pub stdin: bool,
    /// The output is a single stream without frames.
    pub tty: bool,
    pub escape: Option<Escape>,
}

impl StdioCopy {
    /// Sends the input to its end, for a connection that carries no output.
    pub async fn send_input(self, connection: Upgraded) -> End {
        let (_reader, mut writer) = tokio::io::split(TokioIo::new(connection));
        send(self.stdin, self.escape, &mut writer).await
    }

    /// Copies in both directions until the remote side finishes or the user detaches.
    pub async fn run(self, connection: Upgraded) -> Result<End, Error> {
        let (reader, mut writer) = tokio::io::split(TokioIo::new(connection));
        let mut sending = std::pin::pin!(send(self.stdin, self.escape, &mut writer));
        let mut showing = std::pin::pin!(show(Reader::hijacked(reader), self.tty));
        let mut sends = true;
        loop {
            tokio::select! {
                shown = &mut showing => return shown.map(|()| End::Over),
                end = &mut sending, if sends => match end {
                    End::Detached => return Ok(End::Detached),
                    End::Over => sends = false,
                },
            }
        }
    }
}

async fn send(
    stdin: bool,
    mut escape: Option<Escape>,
    writer: &mut WriteHalf<TokioIo<Upgraded>>,
) -> End {
    if stdin {
        let mut input = read_stdin();
        while let Some(piece) = input.recv().await {
            let (piece, left) = match &mut escape {
                Some(escape) => escape.pass(&piece),
                None => (piece, false),
            };
            if left {
                return End::Detached;
            }
            if writer.write_all(&piece).await.is_err() {
                return End::Over;
            }
        }
    }
    let _ = writer.shutdown().await;
    End::Over
}

async fn show(mut stream: Reader, tty: bool) -> Result<(), Error> {
    if tty {
        while let Some(chunk) = stream.chunk().await? {
            output::bytes(&chunk)?;
        }
        return Ok(());
    }
    while let Some((channel, frame)) = stream.frame().await? {
        match channel {
            Channel::Stdout => output::bytes(&frame)?,
            Channel::Stderr => std::io::stderr().lock().write_all(&frame)?,
            Channel::System => {
                return Err(Error::Plain(format!(
                    "error from daemon in stream: {}",
                    String::from_utf8_lossy(&frame)
                )));
            }
        }
    }
    Ok(())
}

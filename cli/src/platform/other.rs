//! The same functions for systems that are no Unix: unsupported ones return an error or nothing.

use std::fs::{DirBuilder, File, FileType, Metadata};
use std::future::pending;
use std::io;
use std::path::Path;

use tokio::net::TcpStream;
use tokio::sync::mpsc;
use wsw_api::exec::Size;

fn unsupported(what: &str) -> io::Error {
    let text = format!("{what} is not supported on this operating system");
    io::Error::new(io::ErrorKind::Unsupported, text)
}

pub async fn connect(_: &Path) -> io::Result<TcpStream> {
    Err(unsupported("a Unix socket"))
}

pub fn input_size() -> Option<Size> {
    None
}

pub fn output_size() -> Option<Size> {
    None
}

/// Never reports a change.
pub struct WindowChanges;

impl WindowChanges {
    pub fn new() -> io::Result<Self> {
        Ok(Self)
    }

    pub async fn next(&mut self) -> Option<()> {
        pending().await
    }
}

/// Forwards interrupts (Ctrl-C).
pub fn forwarded_signals() -> io::Result<mpsc::Receiver<&'static str>> {
    let (send, receive) = mpsc::channel(1);
    tokio::spawn(async move {
        while tokio::signal::ctrl_c().await.is_ok() && send.send("SIGINT").await.is_ok() {}
    });
    Ok(receive)
}

/// Never reports a continuation.
pub struct Continuations;

impl Continuations {
    pub fn new() -> io::Result<Self> {
        Ok(Self)
    }

    pub async fn next(&mut self) -> Option<()> {
        pending().await
    }
}

pub fn suspend() -> io::Result<()> {
    Err(unsupported("suspending a program"))
}

pub struct RawMode;

impl RawMode {
    pub fn set() -> Option<Self> {
        None
    }

    pub fn renew(&self) {}
}

pub fn without_echo<T>(_: bool, _: impl FnOnce() -> T) -> io::Result<T> {
    Err(unsupported("hidden input"))
}

pub fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).create(path)
}

pub fn keep_access(before: &Metadata, file: &File) -> io::Result<()> {
    file.set_permissions(before.permissions())
}

pub fn forwards_signals() -> bool {
    false
}

pub fn owner(_: &Metadata) -> Option<(u32, u32)> {
    None
}

/// Files have no such permissions here; docker takes all as executable.
pub fn permissions(_: &Metadata) -> u32 {
    0o755
}

pub fn user() -> u32 {
    0
}

pub fn is_root_on_linux() -> bool {
    false
}

pub fn special_file(_: FileType) -> &'static str {
    "a special file"
}

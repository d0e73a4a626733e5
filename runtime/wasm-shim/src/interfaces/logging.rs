//! `wasi:logging`: lines in the task's log, each with its level and context.
//!
//! Invariant: as with stderr, a guest that logs faster than the disk waits.

#![allow(
    unsafe_code,
    clippy::undocumented_unsafe_blocks,
    reason = "wasmtime's derived traits are unsafe to write by hand"
)]

use super::Store;
use crate::guest::ComponentGuest;
use tokio::io::AsyncWriteExt;
use wasmtime::component::{ComponentType, Lift, Linker};
use wasmtime_wasi::cli::StdoutStream;
use wsw_api::log::Stream;

const NAMES: [&str; 2] = ["wasi:logging/logging@0.1.0-draft", "wasi:logging/logging"];

#[derive(Debug, Clone, Copy, ComponentType, Lift)]
#[component(enum)]
#[repr(u8)]
#[expect(dead_code, reason = "the guest chooses the variant")]
enum Level {
    #[component(name = "trace")]
    Trace,
    #[component(name = "debug")]
    Debug,
    #[component(name = "info")]
    Info,
    #[component(name = "warn")]
    Warn,
    #[component(name = "error")]
    Error,
    #[component(name = "critical")]
    Critical,
}

impl Level {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Trace => "TRACE",
            Self::Debug => "DEBUG",
            Self::Info => "INFO",
            Self::Warn => "WARN",
            Self::Error => "ERROR",
            Self::Critical => "CRITICAL",
        }
    }
}

fn line(level: Level, context: &str, message: &str) -> String {
    let level = level.as_str();
    if context.is_empty() {
        format!("{level} {message}\n")
    } else {
        format!("{level} {context}: {message}\n")
    }
}

pub(super) fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    for name in NAMES {
        linker.instance(name)?.func_wrap_async(
            "log",
            |store: Store<'_>, (level, context, message): (Level, String, String)| {
                Box::new(async move {
                    let stderr = store.data().task.sink.stream(Stream::Stderr).async_stream();
                    let line = line(level, &context, &message);
                    Box::into_pin(stderr).write_all(line.as_bytes()).await?;
                    wasmtime::Result::Ok(())
                })
            },
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_have_level_and_context() {
        assert_eq!(line(Level::Warn, "http", "slow"), "WARN http: slow\n");
        assert_eq!(line(Level::Critical, "", "gone"), "CRITICAL gone\n");
    }
}

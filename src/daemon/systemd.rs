//! Messages to systemd, and its state.

use std::ffi::OsStr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr as UnixAddr, UnixDatagram};
use std::time::Duration;
use tracing::warn;

/// Interval of requests for more time to stop.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(20);

/// Notifies systemd (`Type=notify`) of the daemon's state; does nothing without it.
pub(super) fn notify(state: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    let sent = notify_address(&path)
        .and_then(|address| UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address));
    if let Err(error) = sent {
        warn!(%error, "cannot notify systemd");
    }
}

/// Parses a path, or a name in the abstract namespace after an `@`.
fn notify_address(text: &OsStr) -> std::io::Result<UnixAddr> {
    match text.as_bytes().strip_prefix(b"@") {
        Some(name) => UnixAddr::from_abstract_name(name),
        None => UnixAddr::from_pathname(text),
    }
}

/// True while systemd takes the whole machine down. Its signal is the same as for a restart of the unit.
pub(super) async fn is_stopping() -> bool {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        return false;
    }
    let mut systemctl = tokio::process::Command::new("systemctl");
    let asked = systemctl
        .arg("is-system-running")
        .env_remove("NOTIFY_SOCKET")
        .kill_on_drop(true)
        .output();
    let answer = with_extended_timeout(asked).await;
    answer.is_ok_and(|answer| answer.stdout.trim_ascii() == b"stopping")
}

/// Keeps systemd from killing the daemon while it does this work, which has limits of its own.
pub(super) async fn with_extended_timeout<T>(work: impl Future<Output = T>) -> T {
    let extend = async {
        loop {
            notify(&format!(
                "EXTEND_TIMEOUT_USEC={}",
                (3 * EXTENSION_INTERVAL).as_micros()
            ));
            tokio::time::sleep(EXTENSION_INTERVAL).await;
        }
    };
    tokio::select! {
        done = work => done,
        never = extend => never,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notifies_systemd_at_paths_and_abstract_names() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("n").into_os_string();
        let name = format!("@wsw-test-{}", std::process::id());
        for text in [path, name.into()] {
            let address = notify_address(&text).unwrap();
            let systemd = UnixDatagram::bind_addr(&address).unwrap();
            UnixDatagram::unbound()
                .unwrap()
                .send_to_addr(b"READY=1", &address)
                .unwrap();
            let mut received = [0; 16];
            let length = systemd.recv(&mut received).unwrap();
            assert_eq!(&received[..length], b"READY=1", "{text:?}");
        }
    }
}

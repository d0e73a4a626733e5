//! Users that the shims and the compiler run as if the daemon is root.
//!
//! Owns: the choice, and the files that store it (`<data root>/wasm-user`, `compile-user`,
//! `net-user`, `gateway-user`, `source-user`). A named account takes precedence. Otherwise an id without an account is chosen once
//! and kept, so that files of earlier tasks still belong to the same user. Without root everything
//! runs as the daemon's own user.

use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use wsw_api::runtime::{Error, Result};
use wsw_archive::{accounts, files};

/// First id of a range that distributions do not use, below `nobody` (65,534).
const FIRST: u32 = 64_000;
const COUNT: u32 = 1_500;

/// User and group id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct User {
    pub uid: u32,
    pub gid: u32,
}

impl User {
    /// Reads `UID:GID`.
    pub fn parse(text: &str) -> Option<Self> {
        let (uid, gid) = text.split_once(':')?;
        // The largest number means "unchanged" to the kernel.
        let number = |text: &str| text.parse().ok().filter(|number| *number != u32::MAX);
        Some(Self {
            uid: number(uid)?,
            gid: number(gid)?,
        })
    }

    /// Owner of a service's files: `--user`, or root by default, as with Docker.
    pub fn of_service(text: &str) -> Result<Self> {
        let id = |text: &str| {
            if matches!(text, "" | "root") {
                Some(0)
            } else {
                text.parse().ok().filter(|id| *id < u32::MAX)
            }
        };
        let (user, group) = text.split_once(':').unwrap_or((text, ""));
        let wrong = || {
            Error::Invalid(format!(
                "user {text}: a Wasm image has no accounts; use numbers (UID or UID:GID)"
            ))
        };
        Ok(Self {
            uid: id(user).ok_or_else(wrong)?,
            gid: id(group).ok_or_else(wrong)?,
        })
    }
}

/// All are none without root.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Users {
    pub shim: Option<User>,
    pub compiler: Option<User>,
    /// User of the net shim.
    pub net: Option<User>,
    pub gateway: Option<User>,
    /// User of `wsw deploy` for sources.
    pub source: Option<User>,
}

impl Users {
    /// Reads the stored choice or makes one.
    pub fn choose(data_root: &Path) -> Result<Self> {
        if !rustix::process::geteuid().is_root() {
            return Ok(Self::default());
        }
        let accounts = Accounts::read();
        let mut taken = Vec::new();
        let mut next = |role: &str| -> Result<_> {
            let (name, memory) = (
                format!("wsw-{role}"),
                data_root.join(format!("{role}-user")),
            );
            let user = choose(&accounts, &name, &memory, data_root, &taken)?;
            taken.push(user.uid);
            Ok(Some(user))
        };
        Ok(Self {
            shim: next("wasm")?,
            compiler: next("compile")?,
            net: next("net")?,
            gateway: next("gateway")?,
            source: next("source")?,
        })
    }
}

/// A package may create the account while shims run with the stored id. They would lose their files and
/// their daemon to the account, so it has to wait until they have exited.
fn preferred(
    account: Option<User>,
    kept: Option<User>,
    runs: impl Fn(User) -> bool,
) -> Option<User> {
    match (account, kept) {
        (Some(account), Some(kept)) if runs(kept) && !runs(account) => Some(kept),
        _ => account.or(kept),
    }
}

fn has_processes(user: User) -> bool {
    let mut entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.any(|entry| entry.metadata().is_ok_and(|it| it.uid() == user.uid))
}

fn choose(
    accounts: &Accounts,
    name: &str,
    memory: &Path,
    data_root: &Path,
    taken: &[u32],
) -> Result<User> {
    let kept = fs::read_to_string(memory)
        .ok()
        .and_then(|text| text.trim().parse::<u32>().ok());
    let kept = kept
        .filter(|uid| *uid > 0)
        .map(|uid| User { uid, gid: uid });
    if let Some(user) = preferred(accounts.named(name), kept, has_processes) {
        return Ok(user);
    }
    // Different data roots start at different ids, so that two daemons of a machine rarely share a
    // user.
    let digest = Sha256::digest(data_root.as_os_str().as_bytes());
    let start = digest
        .iter()
        .take(4)
        .fold(0_u32, |sum, byte| (sum << 8) | u32::from(*byte))
        % COUNT;
    let mut candidates = (0..COUNT).map(|step| FIRST + (start + step) % COUNT);
    let uid = candidates.find(|id| !accounts.numbers.contains(id) && !taken.contains(id));
    let uid = uid.ok_or_else(|| {
        Error::Temporary(format!(
            "no free user number from {FIRST} up for {name}; create the user {name}"
        ))
    })?;
    files::write_synced(memory, format!("{uid}\n").as_bytes(), 0o600)
        .map_err(|e| Error::io(format_args!("write {}", memory.display()), &e))?;
    Ok(User { uid, gid: uid })
}

/// Accounts in this machine's own files.
struct Accounts {
    passwd: String,
    numbers: BTreeSet<u32>,
}

impl Accounts {
    fn read() -> Self {
        let passwd = fs::read_to_string("/etc/passwd").unwrap_or_default();
        let group = fs::read_to_string("/etc/group").unwrap_or_default();
        Self::new(passwd, &group)
    }

    fn new(passwd: String, group: &str) -> Self {
        let all = accounts::parse(&passwd).chain(accounts::parse(group));
        let numbers = all.filter_map(|account| account.id).collect();
        Self { passwd, numbers }
    }

    fn named(&self, name: &str) -> Option<User> {
        let account = accounts::find(&self.passwd, name)?;
        let (uid, gid) = (account.id?, account.primary_group()?);
        Some(User { uid, gid }).filter(|user| user.uid != 0)
    }
}

/// Says which directory keeps the shim's user from reaching `path`, before a shim fails on it with
/// less to go by.
pub fn check_reachable(what: &str, path: &Path, user: Option<User>) -> Result<()> {
    let Some(user) = user else { return Ok(()) };
    for directory in path.ancestors().skip(1) {
        let Ok(meta) = fs::metadata(directory) else {
            continue;
        };
        let mode = meta.permissions().mode();
        let passes = match (meta.uid() == user.uid, meta.gid() == user.gid) {
            (true, _) => mode & 0o100 != 0,
            (false, true) => mode & 0o010 != 0,
            (false, false) => mode & 0o001 != 0,
        };
        if !passes {
            let (path, directory, mode, uid) =
                (path.display(), directory.display(), mode & 0o7777, user.uid);
            return Err(Error::Invalid(format!(
                "{what} {path}: Wasm runs as user {uid}, which cannot pass {directory} (mode {mode:04o}); use another directory or run: chmod o+x {directory}"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefers_named_accounts_and_avoids_used_ids() {
        let accounts = Accounts::new(
            "root:x:0:0::/:/bin/sh\nwsw-wasm:x:990:991::/:/bin/false\n".into(),
            "g:x:64000:\n",
        );
        assert_eq!(
            accounts.named("wsw-wasm"),
            Some(User { uid: 990, gid: 991 })
        );
        assert_eq!(accounts.named("root"), None);
        assert_eq!(accounts.named("wsw"), None);
        let dir = tempfile::tempdir().unwrap();
        let memory = dir.path().join("wasm-user");
        let first = choose(&accounts, "wsw-other", &memory, dir.path(), &[]).unwrap();
        assert!((FIRST..FIRST + COUNT).contains(&first.uid));
        assert_eq!(
            choose(
                &accounts,
                "wsw-other",
                &memory,
                Path::new("/elsewhere"),
                &[]
            )
            .unwrap(),
            first
        );
        let second = choose(
            &accounts,
            "wsw-third",
            &dir.path().join("compile-user"),
            dir.path(),
            &[first.uid],
        )
        .unwrap();
        assert_ne!(second.uid, first.uid);
    }

    #[test]
    fn new_account_waits_for_the_shims_of_the_stored_id() {
        let [account, kept] = [990, FIRST].map(|uid| User { uid, gid: uid });
        for (running, chosen) in [
            (&[][..], account),
            (&[kept], kept),
            (&[account], account),
            (&[kept, account], account),
        ] {
            let runs = |user| running.contains(&user);
            assert_eq!(preferred(Some(account), Some(kept), runs), Some(chosen));
        }
    }

    #[test]
    fn accepts_only_numeric_service_users() {
        for (text, uid, gid) in [
            ("", 0, 0),
            ("root", 0, 0),
            ("1000", 1_000, 0),
            ("1000:100", 1_000, 100),
            (":5", 0, 5),
        ] {
            assert_eq!(User::of_service(text).unwrap(), User { uid, gid }, "{text}");
        }
        for text in ["app", "1000:staff", "-1", "4294967295", "1:2:3"] {
            assert!(
                User::of_service(text)
                    .unwrap_err()
                    .to_string()
                    .starts_with(&format!("user {text}: ")),
                "{text}"
            );
        }
    }

    #[test]
    fn names_the_inaccessible_directory() {
        let dir = tempfile::tempdir().unwrap();
        let closed = dir.path().join("closed");
        files::directory(&closed.join("root"), 0o711).unwrap();
        files::directory(&closed, 0o700).unwrap();
        let other_user = User {
            uid: 64_999,
            gid: 64_999,
        };
        let error =
            check_reachable("exec root", &closed.join("root"), Some(other_user)).unwrap_err();
        assert!(error.to_string().contains("closed (mode 0700)"), "{error}");
        assert!(check_reachable("exec root", &closed.join("root"), None).is_ok());
    }
}

//! Resolves `--user` and `--group` by the image's own `/etc/passwd` and `/etc/group`.
//!
//! Owns: Docker's rules and error texts. Pure except for reading the two files, restricted to the
//! container's root and limited in size.
//! It also gives a user without an account a `HOME`.
//! Never: reads accounts of the machine.

use oci_spec::runtime::Process;
use rustix::fs::FileType;
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::path::Path;
use wsw_api::runtime::{Error, Result};
use wsw_archive::{Root, accounts};

/// Size limit of a file of accounts, which has some KiB.
const MAX_FILE: u64 = 4 << 20;
/// Limit of supplementary groups: the kernel accepts 65,536, an image has some dozens.
const MAX_GROUPS: usize = 1_024;
/// Docker's limit of user and group ids.
const MAX_ID: u32 = i32::MAX as u32;
/// Variable of a user without an account.
const NO_HOME: &str = "HOME=/";

/// Ids of a process.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct User {
    pub uid: u32,
    pub gid: u32,
    /// Supplementary groups, `gid` first.
    pub groups: Vec<u32>,
}

/// Reads both files below `root` and resolves the user.
pub(crate) fn find(root: &Path, user: &str, groups: &[String]) -> Result<User> {
    look_up(
        &read(root, "etc/passwd")?,
        &read(root, "etc/group")?,
        user,
        groups,
    )
}

/// Sets `HOME` as runc would where crun does not: for a user without an account, and if it is empty.
pub(crate) fn add_home(root: &Path, process: &mut Process) -> Result<()> {
    let uid = Some(process.user().uid());
    let env = process.env_mut().get_or_insert_default();
    let given = env
        .iter_mut()
        .find(|variable| variable.starts_with("HOME="));
    if given.as_ref().is_some_and(|variable| *variable != "HOME=") {
        return Ok(());
    }
    let passwd = read(root, "etc/passwd")?;
    let account = accounts::parse(&passwd).find(|account| account.id == uid);
    match (given, account) {
        (Some(empty), account) => *empty += account.map_or("/", |account| account.home),
        (None, None) => env.push(NO_HOME.into()),
        (None, Some(_)) => {}
    }
    Ok(())
}

/// Reverts [`add_home`], for a process that gets another user.
pub(crate) fn remove_home(process: &mut Process) {
    if let Some(env) = process.env_mut() {
        env.pop_if(|variable| variable == NO_HOME);
    }
}

/// Reads a file of the image, following links within its root; empty if it is missing.
pub(crate) fn read(root: &Path, path: &str) -> Result<String> {
    let failed = |e: std::io::Error| Error::io(format_args!("read /{path} of the image"), &e);
    let bytes = match Root::open(root).map_err(failed)?.find(path) {
        Ok(node) if node.kind() == FileType::RegularFile => {
            node.read_up_to(MAX_FILE).map_err(failed)?
        }
        // Only what is wrong with the image counts as an empty file.
        Ok(_) | Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Vec::new(),
        Err(error) => return Err(failed(error.into())),
    };
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn look_up(passwd: &str, group: &str, text: &str, extra: &[String]) -> Result<User> {
    let mut words = text.split(':');
    let name = words.next().unwrap_or_default();
    let group_name = words.next().unwrap_or_default();
    let name = if name.is_empty() { "0" } else { name };
    let uid = number(name)?;
    // Digits are always an id, even if an account has them as its name.
    let account = match uid {
        Some(_) => accounts::parse(passwd).find(|account| account.id == uid),
        None => accounts::find(passwd, name),
    };
    let known = account.and_then(|account| in_range(account.id)).or(uid);
    let uid = known.ok_or_else(|| {
        Error::Invalid(format!(
            "unable to find user {name}: no matching entries in passwd file"
        ))
    })?;
    let gid = match group_name {
        "" => account
            .and_then(|account| in_range(account.primary_group()))
            .unwrap_or(0),
        name => group_id(group, name)?,
    };
    // Its own group is also a supplementary one: otherwise a program could drop it, and with it the
    // restrictions that apply to the group.
    let mut groups = vec![gid];
    // A named group replaces those that the image assigns.
    if let Some(account) = account.filter(|_| group_name.is_empty()) {
        let own = accounts::parse(group).filter(|group| group.has_member(account.name));
        groups.extend(own.filter_map(|group| in_range(group.id)).take(MAX_GROUPS));
    }
    for wanted in extra {
        groups.push(group_id(group, wanted)?);
    }
    let mut seen = BTreeSet::new();
    groups.retain(|id| seen.insert(*id));
    Ok(User { uid, gid, groups })
}

/// Resolves a group by name or id; an id needs no entry.
fn group_id(group: &str, wanted: &str) -> Result<u32> {
    if let Some(gid) = number(wanted)? {
        return Ok(gid);
    }
    let found = accounts::find(group, wanted).and_then(|group| in_range(group.id));
    found.ok_or_else(|| {
        Error::Invalid(format!(
            "unable to find group {wanted}: no matching entries in group file"
        ))
    })
}

fn in_range(id: Option<u32>) -> Option<u32> {
    id.filter(|id| *id <= MAX_ID)
}

/// Parses an id; none for a name, moby's error for a number out of range.
fn number(text: &str) -> Result<Option<u32>> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(None);
    }
    let id = in_range(text.parse().ok());
    id.map(Some).ok_or_else(|| {
        Error::Invalid(format!(
            "user or group {text}: uids and gids must be in range 0-{MAX_ID}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str =
        "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34::/srv:/bin/false\nodd:x:nope\n1234:x:5:5::/:\n";
    const GROUP: &str = "root:x:0:\nweb:x:34:\nlogs:x:50:root,web\nadm:x:60:web\n";

    #[test]
    fn resolves_users_by_the_images_files() {
        let user = |text: &str, extra: &[&str]| {
            look_up(
                PASSWD,
                GROUP,
                text,
                &extra
                    .iter()
                    .map(|name| (*name).to_owned())
                    .collect::<Vec<_>>(),
            )
        };
        let of = |uid, gid, groups: &[u32]| User {
            uid,
            gid,
            groups: groups.to_vec(),
        };
        assert_eq!(user("", &[]).unwrap(), of(0, 0, &[0, 50]));
        assert_eq!(user("web", &[]).unwrap(), of(33, 34, &[34, 50, 60]));
        assert_eq!(
            user("33", &["7", "logs"]).unwrap(),
            of(33, 34, &[34, 50, 60, 7])
        );
        assert_eq!(user("web:adm", &[]).unwrap(), of(33, 60, &[60]));
        assert_eq!(user("web:", &[]).unwrap(), of(33, 34, &[34, 50, 60]));
        assert_eq!(user("1000:50", &[]).unwrap(), of(1000, 50, &[50]));
        assert_eq!(
            user("1000:1000", &["777", "777", "1000", "adm"]).unwrap(),
            of(1000, 1000, &[1000, 777, 60])
        );
        assert_eq!(user("1000", &[]).unwrap(), of(1000, 0, &[0]));
        assert_eq!(
            user("1234", &[]).unwrap(),
            of(1234, 0, &[0]),
            "the account called 1234 is another one"
        );
        for (bad, expected) in [
            (
                "nosuch",
                "unable to find user nosuch: no matching entries in passwd file",
            ),
            (
                "web:nosuch",
                "unable to find group nosuch: no matching entries in group file",
            ),
            ("odd", "unable to find user odd"),
            (
                "4294967295",
                "user or group 4294967295: uids and gids must be in range 0-2147483647",
            ),
            ("0:-1", "user or group -1: uids and gids must be in range"),
        ] {
            assert!(
                user(bad, &[]).unwrap_err().to_string().contains(expected),
                "{bad}"
            );
        }
    }
}

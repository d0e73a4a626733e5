//! Users and groups by the names of an image: `--chown=www-data:www-data`.

use crate::Error;
use wsw_archive::{Root, accounts};

/// Size of `/etc/passwd` and `/etc/group`.
const MAX_TABLE: u64 = 16 << 20;

/// Finds uid and gid. Without a group it is the user's own, or the number of the user. As in
/// BuildKit, a name that its table lacks counts as not given, and a missing table is an error.
pub(crate) fn owner(tree: &Root, text: &str) -> Result<(u32, u32), Error> {
    let (user, group) = match text.split_once(':') {
        Some((user, group)) => (user, Some(group)),
        None => (text, None),
    };
    let (uid, own_group) = match number(user) {
        Some(uid) => (uid, uid),
        None => {
            let table = read(tree, "/etc/passwd").ok_or_else(|| missing("user", user))?;
            accounts::find(&table, user).map_or((0, 0), |user| {
                (user.id.unwrap_or(0), user.primary_group().unwrap_or(0))
            })
        }
    };
    let gid = match group.map(|group| number(group).ok_or(group)) {
        None => own_group,
        Some(Ok(gid)) => gid,
        Some(Err(name)) => {
            let table = read(tree, "/etc/group").ok_or_else(|| missing("group", name))?;
            let group = accounts::find(&table, name);
            group.and_then(|group| group.id).unwrap_or(own_group)
        }
    };
    Ok((uid, gid))
}

/// Returns an ID that needs no table.
fn number(text: &str) -> Option<u32> {
    match text {
        "" | "root" => Some(0),
        text => accounts::parse_id(text),
    }
}

fn missing(kind: &str, name: &str) -> Error {
    Error::Failed(format!(
        "unable to convert uid/gid chown string to host mapping: can't find {kind} for {kind} {name:?}"
    ))
}

fn read(tree: &Root, path: &str) -> Option<String> {
    let table = tree.read(path, MAX_TABLE).ok()??;
    Some(String::from_utf8_lossy(&table).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_owners_by_name_and_number() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("etc")).unwrap();
        std::fs::write(
            dir.path().join("etc/passwd"),
            "root:x:0:0::/:\nweb:x:33:34::/:\n",
        )
        .unwrap();
        std::fs::write(dir.path().join("etc/group"), "staff:x:50:\n").unwrap();
        let tree = Root::open(dir.path()).unwrap();
        for (text, expected) in [
            ("web", (33, 34)),
            ("web:staff", (33, 50)),
            ("55", (55, 55)),
            ("55:staff", (55, 50)),
            (":7", (0, 7)),
            ("1:2", (1, 2)),
        ] {
            assert_eq!(owner(&tree, text).unwrap(), expected, "{text}");
        }
        std::fs::remove_dir_all(dir.path().join("etc")).unwrap();
        for bad in ["nobody", "1:nobody"] {
            let error = owner(&tree, bad).unwrap_err().to_string();
            assert!(error.contains("\"nobody\""), "{error}");
        }
    }
}

//! Git repositories as build contexts and as sources of `ADD`.
//!
//! ```text
//! address    https://host/repository.git#reference:directory → Repository
//! ```
//!
//! Owns: addresses of repositories, tokens of the client, the directory that an address names.
//! Invariants: no link of a repository leads out of it; a login is never shown.
//! Never: runs `git`: the node does ([`crate::host::Host::check_out`]).

mod address;
mod source;

pub use address::{Login, Repository, is_commit, is_sha256};
pub use source::private_key;

use crate::{Client, Error, files};
use std::path::{Path, PathBuf};
use wsw_api::credential::Bound;

/// Secret with a token for repositories, as in BuildKit. The one with the name of the host comes first.
const TOKEN: &str = "GIT_AUTH_TOKEN";
/// User name of a token. Servers that know tokens ignore it.
const TOKEN_USER: &str = "x-access-token";

/// Adds the client's token for a repository without a login. Tokens are sent over HTTPS alone.
pub(crate) async fn with_login(mut repository: Repository, client: &dyn Client) -> Repository {
    let host = repository.https_host().map(str::to_owned);
    let Some(host) = host.filter(|_| repository.login.is_none()) else {
        return repository;
    };
    for id in [format!("{TOKEN}.{host}"), TOKEN.to_owned()] {
        let secret = client.secret(&id).await;
        let token = secret.and_then(|secret| String::from_utf8(secret.to_vec()).ok());
        if let Some(token) = token {
            let login = Login {
                user: TOKEN_USER.to_owned(),
                password: token.trim().to_owned(),
            };
            repository.login = Some(Bound::new(login, [repository.destination().server()]));
            break;
        }
    }
    repository
}

/// Returns a directory of the files of a repository. Nobody else may change them meanwhile.
pub fn directory_within(top: &Path, directory: &str) -> Result<PathBuf, Error> {
    let failed = |error: std::io::Error| files::at("open", &format!("/{directory}"), error);
    let top = top.canonicalize().map_err(failed)?;
    let found = top.join(directory).canonicalize().map_err(failed)?;
    if !found.starts_with(&top) {
        let text = format!("{directory} leads out of the git repository");
        return Err(Error::Failed(text));
    }
    // A build passes its context on as text, in which such a name would become that of another file.
    if found.to_str().is_none() {
        let text = format!("{directory} leads to a name that is not UTF-8");
        return Err(Error::Failed(text));
    }
    if !found.is_dir() {
        let text = format!("{directory} is not a directory of the git repository");
        return Err(Error::Failed(text));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStrExt;

    #[test]
    fn directories_stay_within_the_repository() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().join("top");
        std::fs::create_dir_all(top.join("a/b")).unwrap();
        std::fs::write(top.join("file"), "").unwrap();
        std::os::unix::fs::symlink("a/b", top.join("inner")).unwrap();
        std::os::unix::fs::symlink("../..", top.join("outer")).unwrap();
        let garbled = std::ffi::OsStr::from_bytes(b"\xff");
        std::fs::create_dir(top.join(garbled)).unwrap();
        std::os::unix::fs::symlink(garbled, top.join("garbled")).unwrap();
        let found = |directory: &str| directory_within(&top, directory);
        let real = top.canonicalize().unwrap();
        assert_eq!(found("").unwrap(), real);
        assert_eq!(found("inner").unwrap(), real.join("a/b"));
        for (directory, reason) in [
            ("outer", "leads out of the git repository"),
            ("garbled", "not UTF-8"),
            ("file", "not a directory"),
            ("none", "no such file or directory"),
        ] {
            let error = found(directory).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}

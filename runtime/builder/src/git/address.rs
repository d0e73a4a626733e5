//! Addresses of git repositories: `https://host/repository.git#reference:directory`. Pure.
//!
//! Owns: the forms that docker reads as a repository and not as a file, and the checks of their parts.
//! Invariant: `git` can read no part of an address as an option, a pattern or a range.

use crate::Error;
use percent_encoding::percent_decode_str;
use std::fmt;
use wsw_api::credential::{Bound, Destination};
use wsw_archive::path;

/// Schemes of repositories that are loaded.
const SCHEMES: [&str; 3] = ["https", "http", "git"];
/// Begins of addresses that always mean a repository.
const GIT_ONLY: [&str; 3] = ["git://", "ssh://", "git@"];
/// Begin of an address that means a repository as a context, but a file in `ADD`.
const GITHUB: &str = "github.com/";
/// Length of an address. Servers accept no longer lines in a request.
const MAX_ADDRESS: usize = 8 << 10;
/// Digits of a commit's id with SHA-1 and with SHA-256.
const SHA1_DIGITS: usize = 40;
const SHA256_DIGITS: usize = 64;

/// Repository with the part of it that an address names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repository {
    /// Address without login, reference and directory.
    pub url: String,
    pub login: Option<Bound<Login>>,
    /// Branch, tag or id of a commit; empty for the default branch.
    pub reference: String,
    /// Directory below the top one; empty for all files.
    pub directory: String,
    /// Set for a user's build. Git runs in the node's network, where plain HTTP would reach local programs.
    pub is_https_only: bool,
    /// Set for a source. Whoever can push chooses its submodules, so those of other servers need TLS in any case.
    pub is_followed: bool,
}

/// User and password of an address, or a token.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login")
    }
}

/// Returns true for the full id of a commit.
pub fn is_commit(text: &str) -> bool {
    [SHA1_DIGITS, SHA256_DIGITS].contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns true for a commit of a repository whose ids are made by SHA-256.
pub const fn is_sha256(commit: &str) -> bool {
    commit.len() == SHA256_DIGITS
}

impl Login {
    fn parse(text: &str) -> Option<Self> {
        let (user, password) = text.split_once(':').unwrap_or((text, ""));
        let decoded = |part| percent_decode_str(part).decode_utf8().ok();
        Some(Self {
            user: decoded(user)?.into_owned(),
            password: decoded(password)?.into_owned(),
        })
    }
}

impl Repository {
    /// Returns true if a source of `ADD` is a repository.
    pub fn is_source(address: &str) -> bool {
        let lower = address.to_ascii_lowercase();
        let url = lower.split('#').next().unwrap_or_default();
        let is_web = url.starts_with("http://") || url.starts_with("https://");
        is_web && url.ends_with(".git") || GIT_ONLY.iter().any(|begin| url.starts_with(begin))
    }

    /// Returns true if the address of a build context is a repository.
    pub fn is_context(address: &str) -> bool {
        Self::is_source(address) || address.starts_with(GITHUB)
    }

    /// Parses an address for which [`Self::is_source`] or [`Self::is_context`] is true.
    pub fn parse(address: &str) -> Result<Self, Error> {
        if address.len() > MAX_ADDRESS {
            return Err(Error::Failed(format!(
                "the address of a git repository is longer than {MAX_ADDRESS} bytes"
            )));
        }
        let (base, fragment) = address.split_once('#').unwrap_or((address, ""));
        let base = match base.starts_with(GITHUB) {
            true => format!("https://{base}"),
            false => base.to_owned(),
        };
        // Errors show the address without its login.
        let shown = match base.split_once("://") {
            Some((scheme, rest)) => {
                let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
                let host = authority.rsplit('@').next().unwrap_or_default();
                format!("{}://{host}/{path}", scheme.to_ascii_lowercase())
            }
            None => base.clone(),
        };
        let invalid = |why: &str| Error::Failed(format!("git repository {shown:?}: {why}"));
        let scheme = shown.split_once("://").map(|(scheme, _)| scheme);
        if !scheme.is_some_and(|scheme| SCHEMES.contains(&scheme)) {
            return Err(invalid(
                "SSH is not supported; use its address with https://",
            ));
        }
        let is_bad = |c: char| c.is_control() || c.is_whitespace();
        if address.contains(is_bad) {
            return Err(invalid("the address contains spaces or control characters"));
        }
        let rest = base.split_once("://").map_or("", |(_, rest)| rest);
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, host) = match authority.rsplit_once('@') {
            Some((login, host)) => (Some(login), host),
            None => (None, authority),
        };
        if host.is_empty() || host.starts_with(['-', ':']) || path.is_empty() {
            return Err(invalid("want https://host/path"));
        }
        let login = match login {
            None => None,
            Some(text) => {
                let login = Login::parse(text);
                let login = login.ok_or_else(|| invalid("the login is not valid UTF-8"))?;
                Some(Bound::new(
                    login,
                    [Destination::repository(&shown).server()],
                ))
            }
        };
        let (reference, directory) = fragment.split_once(':').unwrap_or((fragment, ""));
        if !is_reference(reference) {
            let why = format!("{reference:?} is not the name of a branch, tag or commit");
            return Err(invalid(&why));
        }
        let directory = path::clean(&format!("/{directory}"));
        Ok(Self {
            url: shown.clone(),
            login,
            reference: reference.to_owned(),
            directory: directory.trim_start_matches('/').to_owned(),
            is_https_only: false,
            is_followed: false,
        })
    }

    pub fn destination(&self) -> Destination {
        Destination::repository(&self.url)
    }

    /// Returns the login if this repository may get it.
    pub fn own_login(&self) -> Option<&Login> {
        self.login.as_ref()?.reveal_to(&self.destination())
    }

    /// Scheme and host, with a slash at the end.
    pub fn server(&self) -> String {
        let (scheme, rest) = self.url.split_once("://").unwrap_or_default();
        let host = rest.split('/').next().unwrap_or_default();
        format!("{scheme}://{host}/")
    }

    /// Host of a repository that is loaded over HTTPS.
    pub(super) fn https_host(&self) -> Option<&str> {
        self.url.strip_prefix("https://")?.split('/').next()
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)?;
        match (self.reference.as_str(), self.directory.as_str()) {
            ("", "") => Ok(()),
            (reference, "") => write!(f, "#{reference}"),
            (reference, directory) => write!(f, "#{reference}:{directory}"),
        }
    }
}

/// Returns true for an empty reference and for names that git allows.
fn is_reference(name: &str) -> bool {
    let has_bad_part = ["..", "@{", "//"].iter().any(|part| name.contains(part));
    let is_bad = |c: char| "~^:?*[\\".contains(c);
    !has_bad_part && !name.contains(is_bad) && !name.starts_with(['-', '/'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_repositories_from_files() {
        for address in [
            "https://example.org/a.git",
            "HTTP://example.org/a.git#v1:docs",
            "git://example.org/a",
            "git@example.org:a.git",
            "ssh://git@example.org/a",
        ] {
            assert!(Repository::is_source(address), "{address}");
        }
        for address in [
            "https://example.org/a.tar",
            "https://example.org/a#b.git",
            "a.git",
            "github.com/a/b",
        ] {
            assert!(!Repository::is_source(address), "{address}");
        }
        assert!(Repository::is_context("github.com/a/b"));
    }

    #[test]
    fn parses_references_and_directories() {
        for (address, url, reference, directory) in [
            (
                "https://example.org/a.git",
                "https://example.org/a.git",
                "",
                "",
            ),
            (
                "HTTPS://example.org/a.git#v1",
                "https://example.org/a.git",
                "v1",
                "",
            ),
            (
                "git://example.org:9418/a#feature/x:docs/../web/",
                "git://example.org:9418/a",
                "feature/x",
                "web",
            ),
            (
                "github.com/a/b#:../../etc",
                "https://github.com/a/b",
                "",
                "etc",
            ),
        ] {
            let found = Repository::parse(address).unwrap();
            let parts = (
                found.url.as_str(),
                found.reference.as_str(),
                found.directory.as_str(),
            );
            assert_eq!(parts, (url, reference, directory), "{address}");
        }
    }

    #[test]
    fn logins_are_read_and_never_shown() {
        let address = "https://me:p%40ss@example.org/a.git#main";
        let found = Repository::parse(address).unwrap();
        let login = found.own_login().unwrap();
        assert_eq!(
            (login.user.as_str(), login.password.as_str()),
            ("me", "p@ss")
        );
        assert_eq!(found.to_string(), "https://example.org/a.git#main");
        assert_eq!(found.server(), "https://example.org/");
        let broken = Repository::parse("https://me:p%40ss@example.org/a.git#..").unwrap_err();
        for text in [format!("{found:?}"), broken.to_string()] {
            assert!(!text.contains("p@ss") && !text.contains("p%40ss"), "{text}");
        }
    }

    #[test]
    fn refuses_what_git_could_misread() {
        for (address, reason) in [
            ("git@example.org:a.git", "SSH is not supported"),
            ("ssh://example.org/a", "SSH is not supported"),
            ("git://-x/a", "want https://host/path"),
            ("https:///a.git", "want https://host/path"),
            ("git://example.org", "want https://host/path"),
            ("git://example.org/a b", "spaces"),
            ("git://example.org/a\nb", "control characters"),
            ("git://example.org/a#--upload-pack=x", "--upload-pack=x"),
            ("git://example.org/a#a..b", "a..b"),
            ("git://example.org/a#*", "not the name of a branch"),
        ] {
            let error = Repository::parse(address).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
        let long = format!("git://example.org/{}", "a".repeat(MAX_ADDRESS));
        assert!(Repository::parse(&long).is_err());
    }
}

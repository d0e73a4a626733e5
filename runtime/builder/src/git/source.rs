//! Addresses and logins of the repositories that sources follow. Unlike builds, they may use SSH. Pure.

use super::{Login, Repository, TOKEN_USER};
use crate::Error;
use percent_encoding::percent_decode_str;
use wsw_api::credential::Destination;

const SSH: &str = "ssh://";

impl Repository {
    /// Parses the address of a source, which may also be `ssh://USER@HOST/PATH` or `USER@HOST:PATH`.
    pub fn of_source(address: &str) -> Result<Self, Error> {
        let invalid = |why: &str| Error::Failed(format!("address: {why}"));
        let (url, fragment) = address.split_once('#').unwrap_or((address, ""));
        let server = match url.strip_prefix(SSH) {
            Some(rest) => rest.split_once('/'),
            None if url.contains("://") => None,
            None => url
                .split_once(':')
                .filter(|(server, _)| server.contains('@')),
        };
        let Some((server, path)) = server else {
            let is_known = ["https://", "http://", "git://"]
                .iter()
                .any(|it| url.starts_with(it));
            is_known.then_some(()).ok_or_else(|| {
                invalid("use https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH, and add #BRANCH")
            })?;
            let mut parsed = Self::parse(address)?;
            // Submodules must not lead from a public server to programs of the node.
            parsed.is_https_only = url.starts_with("https://");
            parsed.is_followed = true;
            return match parsed.login {
                Some(_) => Err(invalid(
                    "it has a login; put that into a secret, and name it with --login-secret",
                )),
                None => Ok(parsed),
            };
        };
        let (user, host) = server.rsplit_once('@').unwrap_or(("git", server));
        let is_name = |text: &str, more: &str| {
            text.starts_with(|it: char| it.is_ascii_alphanumeric() || it == '[')
                && text
                    .chars()
                    .all(|it| it.is_ascii_alphanumeric() || more.contains(it))
        };
        if !is_name(user, "._-") || !is_name(host, "._-:[]") || path.starts_with('-') {
            return Err(invalid(
                "its user, host or path has characters that SSH does not allow",
            ));
        }
        let checked = Self::parse(&format!("https://{host}/{path}#{fragment}"))?;
        Ok(Self {
            url: url.to_owned(),
            is_https_only: true,
            is_followed: true,
            ..checked
        })
    }

    pub fn is_ssh(&self) -> bool {
        is_ssh(&self.url)
    }

    /// Returns the places that get the login of a source: this repository, and the values of `--login-for`.
    pub fn login_places(&self, further: &[String]) -> Result<Vec<Destination>, &'static str> {
        let place = |text: &String| {
            let below = Self::of_source(&format!("{}/x", text.trim_end_matches('/')));
            match below.is_ok_and(|it| it.is_ssh() == self.is_ssh()) && !text.contains('#') {
                true => Ok(Destination::repository(text)),
                false if self.is_ssh() => Err("use USER@HOST:PATH or ssh://USER@HOST/PATH"),
                false => Err("use https://HOST/PATH, without a login"),
            }
        };
        let own = std::iter::once(Ok(self.destination()));
        own.chain(further.iter().map(place)).collect()
    }

    /// Parses the address of a submodule. It has this repository's limits, and its login if that is for it.
    pub fn submodule(&self, url: &str) -> Result<Self, Error> {
        // Git would read the rest as a part of the path.
        if url.contains('#') {
            return Err(Error::Failed("its address contains #".into()));
        }
        let named = match is_ssh(url) {
            true => Self::of_source(url)?,
            false => Self::parse(url)?,
        };
        if named.login.is_some() && may_hide_server(url) {
            return Err(Error::Failed(
                "git could read the login in its address as a server".into(),
            ));
        }
        if has_server_in_path(url) {
            return Err(Error::Failed(
                "git would read a part of its path as a server".into(),
            ));
        }
        let mut own = Self {
            login: self.login.clone(),
            is_https_only: self.is_https_only
                || (self.is_followed && named.server() != self.server()),
            ..named.clone()
        };
        if own.own_login().is_none() && named.login.is_some() {
            own.login = named.login;
        }
        Ok(own)
    }
}

fn is_ssh(url: &str) -> bool {
    url.starts_with(SSH) || !url.contains("://")
}

/// True if git could find another server in an address with a login. It gets that of a submodule as it is written.
/// In HTTP `?` ends the server, and git's own protocol has no logins and decodes `%2F` first.
fn may_hide_server(url: &str) -> bool {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let authority = rest.split('/').next().unwrap_or_default();
    scheme.eq_ignore_ascii_case("git") || authority.contains(['?', '\\'])
}

/// True for an address like `git@HOST:a/b@[OTHER]:c`. Except in HTTP, git decodes an address and takes everything
/// before the first `@[` for the user.
fn has_server_in_path(url: &str) -> bool {
    let (scheme, rest) = url.split_once("://").unwrap_or(("ssh", url));
    let rest = percent_decode_str(rest).decode_utf8_lossy();
    let (user, _) = rest.split_once("@[").unwrap_or_default();
    !matches!(scheme, "http" | "https") && user.contains(['/', ':'])
}

fn text(secret: &[u8]) -> Result<&str, &'static str> {
    let text = str::from_utf8(secret).map_err(|_| "it is not text in UTF-8")?;
    Ok(text.trim_start_matches('\u{feff}').trim())
}

impl Login {
    /// Reads `TOKEN` or `USER:PASSWORD`. No error quotes it.
    pub fn of_secret(secret: &[u8]) -> Result<Self, &'static str> {
        let text = text(secret)?;
        if text.is_empty() || text.contains(char::is_control) {
            return Err(
                "want one line with TOKEN or USER:PASSWORD; a deploy key needs an address with SSH",
            );
        }
        let (user, password) = text.split_once(':').unwrap_or((TOKEN_USER, text));
        Ok(Self {
            user: user.to_owned(),
            password: password.to_owned(),
        })
    }

    /// Gives a token the user that the repository's forge expects. Most take any.
    #[must_use]
    pub fn for_forge(mut self, repository: &Repository) -> Self {
        if self.user == TOKEN_USER && repository.https_host() == Some("bitbucket.org") {
            self.user = "x-token-auth".to_owned();
        }
        self
    }
}

/// Returns a private key in the form that `ssh` reads, however an editor has saved it. No error quotes it.
pub fn private_key(secret: &[u8]) -> Result<String, &'static str> {
    let text = text(secret)?;
    let first = text.lines().next().unwrap_or_default();
    match first.starts_with("-----BEGIN ") && first.ends_with("PRIVATE KEY-----") {
        true => Ok(text.replace("\r\n", "\n") + "\n"),
        false => {
            Err("want a private key as ssh-keygen writes it, and not the file that ends in .pub")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn reads_the_forms_that_forges_show() {
        for (address, is_ssh) in [
            ("https://git.example.com/a/shop#main:deploy", false),
            (
                "ssh://git@git.example.com:2222/a/shop.git#main:deploy",
                true,
            ),
            ("git@git.example.com:a/shop.git#main:deploy", true),
        ] {
            let parsed = Repository::of_source(address).unwrap();
            assert_eq!(
                (parsed.to_string().as_str(), parsed.is_ssh()),
                (address, is_ssh)
            );
            assert_eq!((&*parsed.reference, &*parsed.directory), ("main", "deploy"));
        }
    }

    #[test]
    fn refuses_options_logins_and_local_paths() {
        for address in [
            "ssh://-oProxyCommand=x/a",
            "-oX@host:a",
            "git@host:-a",
            "ssh://git:hidden@host/a",
            "https://me:hidden@host/a",
            "git@host:a b",
            "/srv/shop.git",
            "file:///srv/shop.git",
            "ext::sh -c x",
            "https://host/a#--upload-pack=x",
        ] {
            let error = Repository::of_source(address).unwrap_err().to_string();
            assert!(!error.contains("hidden"), "{error}");
        }
    }

    #[test]
    fn a_submodule_without_tls_stays_on_the_server_of_its_source() {
        let source = Repository::of_source("http://git.lan/shop").unwrap();
        let needs_tls = |url| source.submodule(url).unwrap().is_https_only;
        assert!(!needs_tls("http://git.lan/lib"));
        assert!(needs_tls("http://git.lan:2375/lib") && needs_tls("git://localhost/lib"));
    }

    #[test]
    fn the_login_of_a_submodule_hides_no_server() {
        let is_valid = |source, url| {
            Repository::of_source(source)
                .unwrap()
                .submodule(url)
                .is_ok()
        };
        let (http, git) = ("http://git.lan/shop", "git://git.lan/shop");
        assert!(is_valid(http, "http://me:a%3F%2F@git.lan/lib"));
        assert!(is_valid(git, "git://git.lan/lib@2"));
        assert!(!is_valid(http, "http://localhost:2375?@git.lan/lib"));
        assert!(!is_valid(git, "git://localhost:2375%2F@git.lan/lib"));
    }

    #[test]
    fn the_path_of_a_submodule_hides_no_server() {
        let source = Repository::of_source("git@h:a/shop").unwrap();
        for url in ["ssh://git@[::1]:22/a", "git@h:a/b@2", "https://h/a@[b]"] {
            assert!(source.submodule(url).is_ok(), "{url}");
        }
        for url in [
            "git@h:a/shop/x@[h]:b/other",
            "ssh://git@h/a/shop/x@[127.0.0.1]:2222/y",
            "git://h/a%40%5B.localhost%5D:2375/y",
        ] {
            let error = source.submodule(url).unwrap_err().to_string();
            assert!(error.contains("part of its path"), "{url}: {error}");
        }
    }

    #[test]
    fn further_places_are_of_the_kind_of_the_address() {
        let is_valid = |address, place: &str| {
            let own = Repository::of_source(address).unwrap();
            own.login_places(&[place.to_owned()]).is_ok()
        };
        assert!(is_valid("https://h/a", "https://h") && is_valid("git@h:a/b", "git@h:a/"));
        for place in ["h/a", "git@h:a", "https://me:word@h/a", "https://h/a#main"] {
            assert!(!is_valid("https://h/a", place), "{place}");
        }
    }

    #[test]
    fn a_token_gets_the_user_of_its_forge() {
        let user = |secret: &[u8], address| {
            let repository = Repository::of_source(address).unwrap();
            Login::of_secret(secret)
                .unwrap()
                .for_forge(&repository)
                .user
        };
        assert_eq!(user(b"abc", "https://bitbucket.org/a/b"), "x-token-auth");
        assert_eq!(user(b"me:abc", "https://bitbucket.org/a/b"), "me");
        assert_eq!(user(b"abc", "https://example.org/a/b"), TOKEN_USER);
    }

    #[test]
    fn secrets_may_come_from_any_editor() {
        let login = Login::of_secret(b"\xef\xbb\xbfabc\r\n").unwrap();
        assert_eq!((&*login.user, &*login.password), (TOKEN_USER, "abc"));
        assert_eq!(Login::of_secret(b"me:a:b").unwrap().password, "a:b");
        let key = "-----BEGIN OPENSSH PRIVATE KEY-----\r\nabc\r\n-----END OPENSSH PRIVATE KEY-----";
        assert!(Login::of_secret(key.as_bytes()).is_err());
        assert_eq!(
            private_key(key.as_bytes()).unwrap(),
            key.replace('\r', "") + "\n"
        );
        assert!(private_key(b"ssh-ed25519 AAAA").is_err());
    }

    proptest! {
        #[test]
        fn no_accepted_address_is_an_option(address in "(ssh://|https://)?[-a@:/#\\[\\] .]{0,12}|\\PC{0,20}") {
            if let Ok(parsed) = Repository::of_source(&address) {
                prop_assert!(!parsed.url.starts_with('-') && !parsed.url.starts_with("ssh://-"));
                prop_assert!(!parsed.url.contains(char::is_whitespace) && parsed.login.is_none());
            }
        }
    }
}

//! Credentials that are bound to the place that they are for.
//!
//! Invariant: a [`Bound`] credential is read only by naming its [`Destination`], at the moment of sending. So
//! whoever can change an address cannot take the credential along.
//!
//! | credential | bound to | read in |
//! |---|---|---|
//! | a registry's login, for every pull, push, lookup, build and plugin | the registry ([`crate::registry`]), and in a stack with grants the repositories of its spec; the registry chooses its token server, and a mirror gets none | `images`: `Session::at` |
//! | a source's token or deploy key | its repository, and those of `--login-for` | `node`: `build/git` |
//! | a build's git login | the repository's server, as in BuildKit | the same |
//! | a backup's secret that the request does not name | the server of the repository that it came with | `planner`: `backups::secret_for`, also for a new place of the swarm |
//!
//! The password of the swarm's backups stays on the managers ([`crate::volume::keys`]). A node's own login for S3 is not
//! used with a secret that has one, and a stack with grants needs such a secret (`planner`: `backups::secret`).
//!
//! No request takes a credential along when it is redirected to another origin, and restic follows no redirect.
//!
//! The others cannot part from their destination, and need no [`Bound`]. A receiver of alerts or logs has its login
//! in its address. A DNS provider's token is a secret of the user's job. A secret that a user names for a backup is
//! one that its tasks may read. A route's `auth` removes the password, and its `login` is a service that the stack may use.
//!
//! An ID token comes the other way: [`crate::access::Login`] accepts it only if it was made for this client.

use crate::reference::{DEFAULT_DOMAIN, Parts};
use std::fmt;

/// Subdomains that also mean Docker Hub: that of `config.json`, and the one that serves its registry.
const HUB_NODES: [&str; 2] = ["index", "registry-1"];

/// A server, or a path on one, in a form in which equal places have equal texts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Destination {
    server: String,
    /// Empty for the whole server.
    path: Vec<String>,
}

/// Returns the registry in an address of Docker's configuration, such as `https://index.docker.io/v1/`.
pub fn registry_name(address: &str) -> &str {
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    let name = address.split('/').next().unwrap_or_default();
    let is_hub =
        |(node, domain): (&str, &str)| HUB_NODES.contains(&node) && domain == DEFAULT_DOMAIN;
    match name.is_empty() || name.split_once('.').is_some_and(is_hub) {
        true => DEFAULT_DOMAIN,
        false => name,
    }
}

impl Destination {
    /// A registry by its name, or by an address of Docker's configuration.
    pub fn registry(address: &str) -> Self {
        let name = registry_name(address).to_ascii_lowercase();
        Self {
            server: name.strip_suffix(":443").unwrap_or(&name).to_owned(),
            path: Vec::new(),
        }
    }

    /// One repository of a registry. Those with longer names are not below it.
    pub fn in_registry(registry: &str, repository: &str) -> Self {
        Self {
            path: vec![repository.to_owned()],
            ..Self::registry(registry)
        }
    }

    /// The repository of an image.
    pub fn of_image(reference: &str) -> Self {
        let name = Parts::split(reference).full_name();
        let (registry, repository) = name.split_once('/').unwrap_or_default();
        Self::in_registry(registry, repository)
    }

    /// A git repository or a group of them: `SCHEME://HOST/PATH` or `USER@HOST:PATH`.
    pub fn repository(url: &str) -> Self {
        let (scheme, (authority, path)) = match url.split_once("://") {
            Some((scheme, rest)) => (scheme, rest.split_once('/').unwrap_or((rest, ""))),
            None => ("ssh", url.split_once(':').unwrap_or((url, ""))),
        };
        let scheme = scheme.to_ascii_lowercase();
        let default_port = match scheme.as_str() {
            "https" => ":443",
            "http" => ":80",
            "ssh" => ":22",
            _ => "",
        };
        let authority = authority.strip_suffix(default_port).unwrap_or(authority);
        let path = path.trim_matches('/');
        let parts = path.strip_suffix(".git").unwrap_or(path).split('/');
        Self {
            server: format!("{scheme}://{}", authority.to_ascii_lowercase()),
            path: parts.filter(|it| !it.is_empty()).map(Into::into).collect(),
        }
    }

    /// The server of a repository of restic. None for a path and for SFTP, which get nothing of a secret.
    pub fn of_backups(url: &str) -> Option<Self> {
        let (kind, address) = url.split_once(':')?;
        let address = match address.contains("://") {
            true => address.to_owned(),
            false => format!("https://{address}"),
        };
        (["rest", "s3"].contains(&kind)).then(|| Self::repository(&address).server())
    }

    /// The whole server that this place is on.
    #[must_use]
    pub fn server(self) -> Self {
        Self {
            path: Vec::new(),
            ..self
        }
    }

    /// True if the other place is this one, or below it.
    fn contains(&self, other: &Self) -> bool {
        // Servers differ in how they read these, and some would leave this place. An escaped space is harmless.
        let is_plain = |part: &String| {
            part != ".." && !part.replace("%20", "").contains(['%', '\\', '?', '#', ';'])
        };
        let below = other.path.strip_prefix(self.path.as_slice());
        self.server == other.server
            && below.is_some_and(|below| self.path.is_empty() || below.iter().all(is_plain))
    }
}

/// A credential with the places that may get it.
#[derive(Clone, PartialEq, Eq)]
pub struct Bound<T> {
    credential: T,
    places: Vec<Destination>,
}

impl<T> Bound<T> {
    pub fn new(credential: T, places: impl IntoIterator<Item = Destination>) -> Self {
        Self {
            credential,
            places: places.into_iter().collect(),
        }
    }

    /// Returns the credential if it is for this destination.
    pub fn reveal_to(&self, destination: &Destination) -> Option<&T> {
        let is_meant = self.places.iter().any(|it| it.contains(destination));
        is_meant.then_some(&self.credential)
    }
}

impl<T> fmt::Debug for Bound<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bound(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reaches(place: Destination, destination: &Destination) -> bool {
        Bound::new((), [place]).reveal_to(destination).is_some()
    }

    #[test]
    fn a_login_is_for_one_registry_under_all_its_names() {
        for (address, image, is_sent) in [
            ("https://index.docker.io/v1/", "app", true),
            ("docker.io", "index.docker.io/me/app:1", true),
            ("http://Reg.example/v2", "reg.example:443/a@sha256:00", true),
            ("reg.example:5000", "reg.example:5001/a", false),
            ("reg.example", "reg.example.org/a", false),
            ("reg.example", "other.example/reg.example/a", false),
            ("reg.example", "app", false),
        ] {
            let found = reaches(
                Destination::registry(address),
                &Destination::of_image(image),
            );
            assert_eq!(found, is_sent, "{address} {image}");
        }
    }

    #[test]
    fn a_login_is_for_a_repository_and_what_is_below_it() {
        for (place, url, is_sent) in [
            ("https://h/a/shop.git", "https://H:443/a/shop/", true),
            ("https://h/a/", "https://h/a/lib.git", true),
            ("git@h:a", "ssh://git@h:22/a/lib.git", true),
            ("https://h", "https://h/a%20b/c", true),
            ("https://h/a%20b/c", "https://h/a%20b/c.git", true),
            ("https://h/a%20b", "https://h/a%20b/c.git", true),
            ("https://h/a/shop", "https://h/a/shop2", false),
            ("https://h/a/shop", "https://h/a/lib", false),
            ("https://h/a", "https://h/a/../b/c", false),
            ("https://h/a", "https://h/a/%2e%2e/b/c", false),
            ("https://h/a", "https://h/a/x%2F..%2F..%2Fb", false),
            ("https://h/a", "https://h/a/..;/b", false),
            ("https://h/a", "http://h/a", false),
            ("https://h/a", "https://h@other/a", false),
            ("https://h/a", "https://h:8443/a", false),
            ("git@h:a", "root@h:a", false),
        ] {
            let found = reaches(
                Destination::repository(place),
                &Destination::repository(url),
            );
            assert_eq!(found, is_sent, "{place} {url}");
        }
    }

    #[test]
    fn only_servers_of_backups_get_a_login() {
        let of = Destination::of_backups;
        assert_eq!(of("s3:h/bucket/a"), of("s3:https://h/other/b"));
        assert_ne!(of("rest:https://h/a"), of("rest:http://h/a"));
        assert_eq!((of("/mnt/a:b"), of("sftp:h:/a")), (None, None));
    }
}

//! Mirrors of Docker Hub (`--registry-mirror`), which are asked in their order before it.
//!
//! Invariants: a mirror gets no credentials, no push, and no request for another registry's image;
//! any failure of a mirror leads to the next source.

use super::Failure;
use reqwest::Url;
use std::slice::Iter;
use wsw_api::reference::{DEFAULT_DOMAIN, Reference};
use wsw_api::runtime::{Error, Result};

/// Mirrors of one daemon. Each one that is down delays a pull.
const MAX_MIRRORS: usize = 32;

/// URLs of the mirrors, each with a final slash.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mirrors(Vec<Url>);

impl Mirrors {
    /// Parses the flag's values. Errors do not quote them, because they may contain a password.
    pub fn parse(entries: &[String]) -> Result<Self> {
        let wrong = |why: &str| Error::Invalid(format!("--registry-mirror: {why}"));
        if entries.len() > MAX_MIRRORS {
            return Err(wrong(&format!("more than {MAX_MIRRORS} mirrors")));
        }
        let is_plain = |url: &Url| {
            ["http", "https"].contains(&url.scheme())
                && !url.authority().contains('@')
                && url.query().or(url.fragment()).is_none()
        };
        let mut urls = Vec::new();
        for (number, entry) in (1..).zip(entries) {
            let url = Url::parse(&format!("{}/", entry.trim_end_matches('/')));
            let url = url.ok().filter(is_plain).ok_or_else(|| {
                wrong(&format!(
                    "mirror {number} is not http[s]://HOST[:PORT][/PATH]"
                ))
            })?;
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
        Ok(Self(urls))
    }

    pub(crate) fn urls(&self) -> Vec<String> {
        self.0.iter().map(Url::to_string).collect()
    }

    /// Returns the mirrors that may have an image.
    pub(crate) fn of(&self, reference: &Reference) -> Iter<'_, Url> {
        match reference.domain_and_path() {
            (DEFAULT_DOMAIN, _) => self.0.iter(),
            _ => Iter::default(),
        }
    }
}

/// Logs why a mirror was passed over.
pub(crate) fn skip(image: &Reference, failure: &Failure) {
    tracing::warn!(%image, %failure, "registry mirror failed; trying the next source");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_invalid_urls_without_quoting_them() {
        for wrong in [
            "",
            "secret:5000",
            "ftp://secret",
            "https://u:secret@m",
            "http://m?secret",
            "http://m#secret",
        ] {
            let error = Mirrors::parse(&[wrong.into()]).unwrap_err().to_string();
            assert!(error.contains("--registry-mirror") && !error.contains("secret"));
        }
    }
}

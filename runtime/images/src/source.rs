//! Where content has come from, and what a repository has to prove before it gets that content without a download.
//!
//! Anybody can list any digest in a registry of their own, and answer every HEAD with 200. So only bytes that a
//! registry has served prove that it has them.

use wsw_api::reference::familiar;

/// Stands for [`Source::Public`] in a note. No repository has this name.
const PUBLIC: &str = "*";

/// A place that is known to have some content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    /// A registry has given it out to anybody.
    Public,
    /// By its full name.
    Repository(String),
}

/// What a repository has to do to get content that is on this node. The least comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Proof {
    Nothing,
    /// Its registry has the content anyway, and says whether this repository has it.
    Word,
    /// It sends the content.
    Bytes,
}

impl Source {
    pub(crate) fn from_note(note: String) -> Self {
        match note == PUBLIC {
            true => Self::Public,
            false => Self::Repository(note),
        }
    }

    pub(crate) fn as_note(&self) -> &str {
        match self {
            Self::Public => PUBLIC,
            Self::Repository(name) => name,
        }
    }
}

/// True for a repository of Docker's official images, in which no user can publish anything. Names without a
/// slash, as built images have them, belong there too.
pub(crate) fn is_official(repository: &str) -> bool {
    !familiar(repository).contains('/')
}

/// Returns what a repository has to prove for content from these sources.
pub(crate) fn proof(repository: &str, sources: &[Source]) -> Proof {
    let is_same_registry = |other: &str| other.split('/').next() == repository.split('/').next();
    let proofs = sources.iter().map(|source| match source {
        Source::Public => Proof::Nothing,
        Source::Repository(other) if other == repository => Proof::Nothing,
        Source::Repository(other) if is_same_registry(other) => Proof::Word,
        Source::Repository(_) => Proof::Bytes,
    });
    match is_official(repository) {
        true => Proof::Nothing,
        false => proofs.min().unwrap_or(Proof::Bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_source_decides() {
        for (repository, notes, wanted) in [
            ("a.test/app", &[][..], Proof::Bytes),
            ("a.test/app", &["b.test/app", "a.test:1/app"], Proof::Bytes),
            ("a.test/app", &["b.test/app", "a.test/pay"], Proof::Word),
            ("a.test/app", &["a.test/pay", "a.test/app"], Proof::Nothing),
            ("a.test/app", &["b.test/app", PUBLIC], Proof::Nothing),
            ("a.test/library/app", &["b.test/app"], Proof::Bytes),
            ("docker.io/me/app", &["docker.io/library/pay"], Proof::Word),
            ("docker.io/library/redis", &["b.test/app"], Proof::Nothing),
        ] {
            let sources = notes.iter().map(|it| Source::from_note((*it).to_owned()));
            let found = proof(repository, &Vec::from_iter(sources));
            assert_eq!(found, wanted, "{repository} {notes:?}");
        }
    }
}

//! The places of backups and their secrets. Only administrators see those of the swarm.

use super::Store;
use wsw_api::access::{Kind, stack_of};
use wsw_api::outside::Outside;
use wsw_api::spec::ServiceSpec;

/// Label of a swarm that was restored as a copy: the place of the original's repositories.
pub(crate) const COPY_OF: &str = "wsw.backup.copy-of";
/// Label of a copy: the paths that its machine had before the restore, one a line. They count as storage outside.
pub(crate) const FOUND_PATHS: &str = "wsw.copy.found";

/// What users below `admin` see as the place of the swarm's backups. It has the form of a place.
pub(crate) const HIDDEN_PLACE: &str = "/(swarm)";

/// Returns the place of the swarm's backups, and for a copy that of its original.
pub(crate) fn all(view: &Store) -> impl Iterator<Item = &str> {
    let original = (view.cluster()).and_then(|it| it.spec.annotations.labels.get(COPY_OF));
    (view.backup_settings().to.into_iter()).chain(original.map(String::as_str))
}

impl Store {
    /// False in a swarm that was restored as a copy, until a person allows it.
    pub fn allows(&self, act: Outside) -> bool {
        (self.cluster()).is_none_or(|it| act.is_allowed(&it.spec.annotations.labels))
    }
}

/// Replaces a place in a text. restic quotes it without its kind, too.
pub(crate) fn without_place(text: &str, place: &str) -> String {
    let place = place.trim_end_matches('/');
    let bare = place.split_once(':').filter(|_| !place.starts_with('/'));
    let forms = [place].into_iter().chain(bare.map(|(_, rest)| rest));
    let hide = |text: String, form: &str| {
        let mut pieces = text.split(form);
        let mut shown = pieces.next().unwrap_or_default().to_owned();
        for rest in pieces {
            // `/backup` is not `/backups`.
            let is_longer = rest.starts_with(char::is_alphanumeric) && !form.ends_with(':');
            shown.extend([if is_longer { form } else { HIDDEN_PLACE }, rest]);
        }
        shown
    };
    (forms.filter(|it| !it.is_empty())).fold(text.to_owned(), hide)
}

/// Returns the name of the secret that a label means. One of the service's stack comes first.
pub(crate) fn secret_name(view: &Store, spec: &ServiceSpec, given: &str) -> String {
    view.full_name(stack_of(&spec.annotations.labels), Kind::Secret, given)
}

/// A repository for each volume: no two nodes create or lock the same one.
pub fn url(to: &str, volume: &str) -> String {
    // A REST server takes `data` for the directory of that name in a repository. No volume has the other name.
    let is_reserved = to.starts_with("rest:") && volume == "data";
    let volume = if is_reserved { "_data" } else { volume };
    match to.ends_with(':') {
        true => format!("{to}{volume}"),
        false => format!("{}/{volume}", to.trim_end_matches('/')),
    }
}

/// Splits the result of [`url`] into its place, which keeps its last separator, and its volume.
pub(crate) fn split(url: &str) -> (&str, &str) {
    let at = url.rfind(['/', ':']).map_or(0, |separator| separator + 1);
    match url.split_at(at) {
        (place, "_data") if place.starts_with("rest:") => (place, "data"),
        parts => parts,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_tells_its_place_and_its_volume() {
        for place in ["rest:https://host/", "sftp:host:", "/backups/"] {
            for volume in ["data", "shop_db"] {
                assert_eq!(split(&url(place, volume)), (place, volume));
            }
        }
    }
}

//! Asks the nodes what a release will do to the volumes of writable paths, before it changes anything.
//!
//! Invariant: a volume gets all changes of its path or none, since the files of a database fit only each other.

use wsw_api::volume::project::{Merge, Version};

use super::translate::ProjectPath;
use crate::{Session, errors::Error, errors::os_text, request::part, volume::cluster};

/// Files that one message names.
const MOST_NAMES: usize = 5;

fn names(all: &[String]) -> String {
    let more = all.len().checked_sub(MOST_NAMES).filter(|it| *it > 0);
    let named = all.iter().take(MOST_NAMES).cloned();
    Vec::from_iter(named.chain(more.map(|it| format!("{it} more")))).join(", ")
}

async fn ask(
    session: &Session,
    (volume, node): (&str, &str),
    version: &Version,
    accepts: bool,
) -> Result<Merge, Error> {
    let route = cluster::path(volume) + "/compare";
    let query = [("node", node.to_owned()), ("accept", accepts.to_string())];
    let answer = session
        .client
        .post(&route, &query, Some(&part(version)))
        .await?;
    serde_json::from_value(answer)
        .map_err(|error| Error::Plain(format!("the daemon's answer: {error}")))
}

/// Names the files of a volume that a rollback has not taken back.
pub(super) async fn left_by_rollback(
    session: &Session,
    volume: &str,
    node: &str,
) -> Option<String> {
    let found = ask(session, (volume, node), &Version::default(), false).await;
    let left = Some(found.ok()?.left).filter(|it| !it.is_empty())?;
    Some(format!(
        "volume {volume} keeps files that tasks have changed, so they have not gone back: {}",
        names(&left)
    ))
}

/// One copy of a path's volume, and the project's version of the path.
pub(super) struct Copy<'a> {
    pub path: &'a ProjectPath,
    node: String,
    version: Version,
}

impl<'a> Copy<'a> {
    /// Returns none for a path whose files do not follow the project.
    pub fn of(path: &'a ProjectPath, node: &str) -> Result<Option<Self>, Error> {
        let unreadable = |error| {
            Error::Plain(format!(
                "{}: {}: {}",
                path.field,
                path.name,
                os_text(&error)
            ))
        };
        let version = path
            .followed
            .as_ref()
            .map(|it| it.version().map_err(unreadable));
        let node = node.to_owned();
        Ok(version.transpose()?.map(|version| Self {
            path,
            node,
            version,
        }))
    }

    async fn ask(&self, session: &Session, accepts: bool) -> Result<Merge, Error> {
        ask(
            session,
            (&self.path.volume, &self.node),
            &self.version,
            accepts,
        )
        .await
    }

    pub async fn compare(&self, session: &Session) -> Result<Merge, Error> {
        self.ask(session, false).await
    }

    /// Lets the volume keep what stands in the way of the project's version.
    pub async fn accept(&self, session: &Session) -> Result<(), Error> {
        self.ask(session, true).await.map(drop)
    }

    /// Names the changes of the project that the volume lacks even after a deployment. `starts` says that the
    /// deployment changes something.
    pub fn arrears(&self, merge: &Merge, starts: bool) -> Option<String> {
        let ProjectPath { field, volume, .. } = self.path;
        let waiting = [&*merge.written, &merge.removed].concat();
        let (all, until) = match merge.skipped.is_empty() {
            false => (
                &merge.skipped,
                "the files of the conflict that --force has passed are equal",
            ),
            true if starts || waiting.is_empty() => return None,
            true => (
                &waiting,
                "one of its tasks starts, as after wsw service restart",
            ),
        };
        Some(format!(
            "{field}: volume {volume} lacks the changes of {} until {until}",
            names(all)
        ))
    }

    /// Says why the volume cannot simply get the project's changes.
    pub fn obstacle(&self, merge: &Merge) -> Option<String> {
        let ProjectPath {
            field,
            name,
            volume,
            local,
            ..
        } = self.path;
        let mut ignored = merge.removed.clone();
        ignored.retain(|it| {
            local
                .join(it)
                .symlink_metadata()
                .is_ok_and(|it| !it.is_dir())
        });
        let why = match () {
            () if !ignored.is_empty() => format!(
                "{name} has files that Git ignores now, and that volume {volume} would lose: {}",
                names(&ignored)
            ),
            () if merge.conflicts.is_empty() && !merge.is_doubtful => return None,
            () if merge.conflicts.is_empty() => format!(
                "{name} lacks files that were not in Git, and that volume {volume} would lose: {}",
                names(&merge.removed)
            ),
            () if merge.lacks_base => format!(
                "{name} differs from volume {volume}, whose files may have been changed by tasks: {}",
                names(&merge.conflicts)
            ),
            () => format!(
                "both {name} and the tasks of volume {volume} have changed {}",
                names(&merge.conflicts)
            ),
        };
        Some(format!("{field}: {why}"))
    }
}

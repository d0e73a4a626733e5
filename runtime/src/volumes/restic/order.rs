//! The order of snapshots, and the removal of old ones.
//!
//! restic orders snapshots by the clocks of the nodes that made them. A snapshot whose clock is behind an earlier one
//! says so in place of its host name, which nothing else reads.
//! Invariant: the snapshot that was made last is listed last, and is never removed.

use super::Restic;
use serde::Deserialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use wsw_api::Time;
use wsw_api::volume::Snapshot;

/// Beginning of such a host name. The time by which the snapshot is ordered follows.
const ORDERED_AT: &str = "wsw-ordered-at-";

/// Element of `snapshots --json`.
#[derive(Deserialize)]
struct Listed {
    id: String,
    time: String,
    hostname: Option<String>,
    tags: Option<Vec<String>>,
}

/// Element of `forget --json`.
#[derive(Deserialize)]
struct Group {
    remove: Option<Vec<Listed>>,
}

/// A snapshot that has just been made.
pub struct Made {
    pub id: String,
    /// An earlier one has a later date, or its place in the order.
    pub(super) is_out_of_order: bool,
}

impl Listed {
    /// Returns the time by which it is ordered, too.
    fn read(self) -> Option<(Time, Snapshot, Vec<String>)> {
        let at = OffsetDateTime::parse(&self.time, &Rfc3339).ok()?;
        let at = Time(at.unix_timestamp_nanos().try_into().ok()?);
        let stated = self
            .hostname
            .and_then(|it| it.strip_prefix(ORDERED_AT)?.parse().ok());
        let (id, owner) = (self.id, None);
        Some((
            stated.map_or(at, Time),
            Snapshot { id, at, owner },
            self.tags.unwrap_or_default(),
        ))
    }
}

impl Restic {
    async fn ordered(&self) -> Result<Vec<(Time, Snapshot, Vec<String>)>, String> {
        let mut listed: Option<Vec<Listed>> = None;
        let read = |line: &str| listed = serde_json::from_str(line).ok().or(listed.take());
        self.run(&["snapshots", "--json", "--no-lock"], None, read)
            .await?;
        let all: Option<Vec<_>> =
            listed.and_then(|all| all.into_iter().map(Listed::read).collect());
        let mut all = all.ok_or("restic's list of snapshots cannot be read")?;
        all.sort_by_key(|(at, ..)| *at);
        Ok(all)
    }

    /// Lists the snapshots with their tags, in the order in which they were made.
    pub async fn tagged_snapshots(&self) -> Result<Vec<(Snapshot, Vec<String>)>, String> {
        let all = self.ordered().await?.into_iter();
        Ok(all.map(|(_, snapshot, tags)| (snapshot, tags)).collect())
    }

    /// Returns the option of `backup` that orders a snapshot last, if its date would not.
    pub(super) async fn order_last(&self) -> Result<Option<String>, String> {
        let last = self.ordered().await?.pop().map(|(at, ..)| at);
        let last = last.filter(|at| *at >= crate::clock::now());
        Ok(last.map(|at| format!("--host={ORDERED_AT}{}", at.after(1).0)))
    }

    /// Removes the snapshots that these options do not keep, whichever node has made them. With a tag, all
    /// others stay.
    pub async fn forget(
        &self,
        keep: &[String],
        tag: Option<&str>,
        made: &Made,
    ) -> Result<(), String> {
        if keep.is_empty() {
            return Ok(());
        }
        let mut policy = vec!["forget", "--group-by=tags"];
        policy.extend(tag.into_iter().flat_map(|tag| ["--tag", tag]));
        policy.extend(keep.iter().map(String::as_str));
        if !made.is_out_of_order {
            policy.push("--prune");
            return self.run(&policy, None, |_| ()).await;
        }

        let mut groups: Option<Vec<Group>> = None;
        let read = |line: &str| groups = serde_json::from_str(line).ok().or(groups.take());
        policy.extend(["--dry-run", "--json"]);
        self.run(&policy, None, read).await?;
        let groups = groups.ok_or("restic's list of old snapshots cannot be read")?;
        let old = groups.iter().flat_map(|it| it.remove.iter().flatten());
        let old = Vec::from_iter(
            old.map(|it| it.id.as_str())
                .filter(|id| !id.starts_with(&made.id)),
        );
        if old.is_empty() {
            return Ok(());
        }
        self.run(&[&["forget", "--prune"], &old[..]].concat(), None, |_| ())
            .await
    }
}

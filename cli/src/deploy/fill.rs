//! Fills the new volumes that stand for paths of the project, between the plan and the release.
//!
//! Invariant: a volume that has files is never written to; the daemon refuses such an import. Later changes arrive with
//! the release (`followed`, `merge`).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use wsw_api::labels::PROJECT_FILES;
use wsw_api::volume::transfer::{PROJECT_DIGEST, PROJECT_PATH};
use wsw_archive::mirror::ONE_FILE;
use wsw_engine_types::{
    Map,
    node::Node,
    release::{Fate, ReleasePlan},
    service::Service,
    volume::Volume,
};

use super::{
    merge::Copy,
    translate::{Earlier, ProjectPath},
};
use crate::{
    Session,
    client::filters,
    compose::convert::{NAMESPACE, Namespace},
    errors::Error,
    volume::{
        cluster,
        contents::{self, Contents},
        transfer::Transfer,
    },
};

/// A volume that is to get local files.
pub(super) struct Fill<'a> {
    pub path: &'a ProjectPath,
    pub contents: Contents,
    nodes: Vec<String>,
}

/// The local files beside the volumes of a plan.
#[derive(Default)]
pub(super) struct Survey<'a> {
    pub fills: Vec<Fill<'a>>,
    pub warnings: Vec<String>,
    /// Why changes of the project cannot arrive.
    pub conflicts: Vec<String>,
    /// Copies that keep what stands in the way of the project's files.
    settled: Vec<Copy<'a>>,
}

/// Returns what earlier deployments of a stack have made of its paths.
pub(super) async fn earlier(session: &Session, stack: &str) -> Result<Earlier, Error> {
    let label = format!("{NAMESPACE}={stack}");
    let query = [("filters", filters([("label", label.as_str())]))];
    let mut earlier = Earlier {
        volumes: cluster::claimed(session).await?,
        ..Earlier::default()
    };
    let mut mounted = BTreeSet::new();
    for service in session
        .client
        .get::<Vec<Service>>("/services", &query)
        .await?
    {
        let labels = service.spec().task().container().labels().keys();
        let followed = labels.filter_map(|it| it.strip_prefix(PROJECT_FILES));
        earlier.followed.extend(followed.map(str::to_owned));
        for mount in service.spec().task().container().mounts() {
            if let Some(path) = mount.volume().labels().get(PROJECT_PATH) {
                earlier.volumes.insert(mount.source().to_owned());
                earlier.paths.insert(path.clone());
                mounted.insert(mount.source().to_owned());
                let writer = (service.spec().name().to_owned(), path.clone());
                earlier
                    .writers
                    .extend((!mount.read_only()).then_some(writer));
            } else if mount.kind() == "bind" && !mount.read_only() {
                earlier.binds.insert(PathBuf::from(mount.source()));
            }
        }
    }
    // After `stack rm` only the volume itself knows its path.
    let unmounted = earlier.volumes.difference(&mounted);
    for volume in unmounted.filter(|it| may_be_of_path(stack, it)) {
        match labels(session, volume, "").await {
            Ok(mut labels) => earlier.paths.extend(labels.remove(PROJECT_PATH)),
            Err(error) if error.is_not_found() => {}
            Err(error) => super::release::warn(&[format!(
                "volume {volume} may have newer files of a path within another one, and cannot be asked: {error}"
            )]),
        }
    }
    Ok(earlier)
}

/// True for a name such as `shop_data-3fa81c`.
pub(super) fn may_be_of_path(stack: &str, volume: &str) -> bool {
    let key = Namespace(stack).descope(volume);
    let digest = key
        .trim_end_matches(ONE_FILE)
        .rsplit('-')
        .next()
        .unwrap_or_default();
    key != volume && digest.len() == 6 && digest.chars().all(|it| it.is_ascii_hexdigit())
}

/// Compares the local files with the volumes of a plan.
pub(super) async fn survey<'a>(
    session: &Session,
    paths: &'a [ProjectPath],
    plan: &ReleasePlan,
) -> Result<Survey<'a>, Error> {
    let mut survey = Survey::default();
    let Survey {
        fills,
        warnings,
        conflicts,
        settled,
    } = &mut survey;
    for path in (paths.iter()).filter(|it| exists(&it.local) || it.followed.is_some()) {
        let (field, name, volume) = (&path.field, &path.name, &path.volume);
        let lines = plan.data.iter().filter(|it| it.name == *volume);
        let Some(line) = lines.min_by_key(|it| it.fate == Fate::Left) else {
            continue;
        };
        let (mut nodes, mut digests) = (Vec::new(), BTreeMap::new());
        let homes = match &line.fate {
            Fate::PerNode => {
                warnings.push(format!(
                    "{field}: each node has its own copy of {name}; on a node that joins later it starts without its data"
                ));
                ready_nodes(session).await?
            }
            _ => vec![line.node_id.clone()],
        };
        for node in homes {
            let labels = labels(session, volume, &node).await;
            match (&line.fate, labels.map(|mut it| it.remove(PROJECT_DIGEST))) {
                // Its tasks may have removed all files since it was filled.
                (_, Ok(Some(digest))) => drop(digests.insert(node, Some(digest))),
                (Fate::PerNode, Err(Error::Daemon { status: 409, .. })) => warnings.push(format!(
                    "{field}: {name} STARTS EMPTY on all nodes but the home of volume {volume}; to fill it there, run `wsw volume release {volume}` first"
                )),
                (Fate::New, _) => nodes.push(node),
                (Fate::PerNode, Err(error)) if error.is_not_found() => nodes.push(node),
                (_, Ok(digest)) => drop(digests.insert(node, digest)),
                (_, Err(error)) => warnings.push(format!(
                    "{field}: {name} cannot be compared with volume {volume}: {error}"
                )),
            }
        }
        let contents = match contents::of(&path.local) {
            Ok(contents) => contents,
            Err(_) if !exists(&path.local) => {
                nodes.clear();
                Contents::default()
            }
            Err(why) if nodes.is_empty() => {
                warnings.push(format!(
                    "{field}: {name} cannot be compared with volume {volume}: {why}"
                ));
                continue;
            }
            Err(why) => {
                return Err(Error::Plain(format!(
                    "{field}: {why}\nMake {name} readable, or fill its volume first: sudo wsw volume import {volume} {name}"
                )));
            }
        };
        for (node, digest) in digests {
            // The files of an import from a node have never been those of the client.
            let is_as_filled = digest.is_some_and(|it| it.is_empty() || it == contents.digest);
            let copy = Copy::of(path, &node)?;
            let merge = match &copy {
                Some(copy) => match copy.compare(session).await {
                    // A node of version 0.4.0 has no such call.
                    Err(error) if error.is_not_found() => None,
                    Err(error) => {
                        warnings.push(format!(
                            "{field}: {name} cannot be compared with volume {volume}: {error}"
                        ));
                        continue;
                    }
                    Ok(merge) => Some(merge),
                },
                None => None,
            };
            match copy.zip(merge) {
                Some((copy, merge)) if merge.lacks_base && is_as_filled => settled.push(copy),
                Some((copy, merge)) => {
                    let obstacle = copy.obstacle(&merge);
                    warnings.extend(copy.arrears(&merge, plan.number != 0).filter(|_| obstacle.is_none()));
                    settled.extend((obstacle.is_some() || merge.lacks_base).then_some(copy));
                    conflicts.extend(obstacle);
                }
                None if is_as_filled || contents.files == 0 => {}
                None if path.is_too_large => conflicts.push(format!(
                    "{field}: {name} has changed, and is too large to be sent again; let Git ignore its data, or mount it with :ro"
                )),
                None => warnings.push(format!(
                    "{field}: {name} has changed since volume {volume} was filled, and is not sent again; to replace the volume's files, stop its services and run `wsw volume import --force {volume} {name}`"
                )),
            }
        }
        if !nodes.is_empty() {
            fills.push(Fill {
                path,
                contents,
                nodes,
            });
        }
    }
    warnings.dedup();
    conflicts.dedup();
    Ok(survey)
}

/// A path that cannot be looked at may exist.
fn exists(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

/// Returns the labels of a volume on a node, or else on its home.
async fn labels(session: &Session, volume: &str, node: &str) -> Result<Map, Error> {
    let (route, query) = (cluster::path(volume) + "/home", [("node", node.to_owned())]);
    let found: Volume = session.client.get(&route, &query).await?;
    Ok(found.labels.flatten().unwrap_or_default())
}

async fn ready_nodes(session: &Session) -> Result<Vec<String>, Error> {
    let mut nodes: Vec<Node> = session.client.get("/nodes", &[]).await?;
    nodes.retain(|it| it.status().state() == "ready" && it.spec().availability() != "drain");
    Ok(nodes.iter().map(|it| it.id().to_owned()).collect())
}

/// Fills the new volumes, and settles the others.
pub(super) async fn all(session: &Session, survey: &Survey<'_>) -> Result<(), Error> {
    let fills = &survey.fills;
    let unplaced = fills.iter().find(|it| it.nodes.contains(&String::new()));
    if let Some(Fill { path, .. }) = unplaced {
        return Err(Error::Plain(format!(
            "{}: {} cannot be sent: no node can run its services, or the managers are too old for this.\nNothing was deployed.",
            path.field, path.name
        )));
    }
    for fill in fills {
        for node in &fill.nodes {
            let transfer = Transfer {
                volume: fill.path.volume.clone(),
                node: node.clone(),
                path: fill.path.local.clone(),
                digest: fill.contents.digest.clone(),
                ..Transfer::default()
            };
            let imported = transfer.import(session).await;
            imported.map_err(|error| Error::Plain(format!("{error}\nNothing was deployed.")))?;
            if let Some(copy) = Copy::of(fill.path, node)? {
                // Otherwise its first task does so. A node of version 0.4.0 has no such call.
                let _ = copy.accept(session).await;
            }
        }
    }
    settle(session, survey).await
}

pub(super) async fn settle(session: &Session, survey: &Survey<'_>) -> Result<(), Error> {
    for copy in &survey.settled {
        copy.accept(session).await?;
    }
    Ok(())
}

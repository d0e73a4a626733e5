//! Difference between two specs of a service, in the words of a Compose file.
//!
//! Invariant: it has names, numbers of replicas and digests, but no value that a variable may have
//! given.

use std::collections::{BTreeMap, BTreeSet};
use wsw_api::payload::PayloadKind;
use wsw_api::spec::{ContainerSpec, ServiceMode, ServiceSpec, TaskSpec, UpdateOrder};

/// Names in one item; further ones are counted.
const NAMES: usize = 8;
/// Digits of a digest.
const SHORT: usize = 8;

/// Describes what changes; empty if the specs mean the same.
pub fn difference(old: &ServiceSpec, new: &ServiceSpec) -> Vec<String> {
    // Destructured by name, so that a new field causes a compile error here.
    let ServiceSpec {
        annotations,
        task,
        mode,
        update,
        rollback,
        endpoint,
        sent: _,
    } = old;
    let TaskSpec {
        container,
        resources,
        restart,
        placement,
        log_driver,
        force_update,
        networks,
        host_network,
    } = task;
    let mut all = of_container(container, &new.task.container);
    all.extend(match (*mode, new.mode) {
        (old, new) if old == new => None,
        (ServiceMode::Replicated { replicas: old }, ServiceMode::Replicated { replicas: new }) => {
            Some(format!("replicas {old} → {new}"))
        }
        _ => Some("mode".to_owned()),
    });
    all.extend(names(
        "deploy.labels",
        &annotations.labels,
        &new.annotations.labels,
    ));
    let (own, task) = (new, &new.task);
    all.extend(words([
        ("ports", *endpoint != own.endpoint),
        (
            "networks",
            (networks, host_network) != (&task.networks, &task.host_network),
        ),
        ("resources", *resources != task.resources),
        ("restart", *restart != task.restart),
        ("placement", *placement != task.placement),
        ("logging", *log_driver != task.log_driver),
        ("forced restart", *force_update != task.force_update),
        ("update_config", *update != own.update),
        ("rollback_config", *rollback != own.rollback),
    ]));
    all
}

/// True if an update leaves the service without a running task for a moment.
pub fn pauses(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let config = new.update.unwrap_or_default();
    let stops_all = match new.mode {
        ServiceMode::Replicated { replicas: 0 } => false,
        ServiceMode::Replicated { replicas } => {
            config.parallelism == 0 || replicas <= config.parallelism
        }
        mode => !mode.is_job(),
    };
    stops_all && config.order == UpdateOrder::StopFirst && crate::plan::replaces_tasks(old, new)
}

fn of_container(old: &ContainerSpec, new: &ContainerSpec) -> Vec<String> {
    let digest = |image: &str| Some(image.split_once("@sha256:")?.1.get(..SHORT)?.to_owned());
    let mut all = Vec::new();
    if old.image != new.image {
        all.push(match (digest(&old.image), digest(&new.image)) {
            (Some(old), Some(new)) if old != new => format!("image {old} → {new}"),
            _ => "image".to_owned(),
        });
    }
    let env = |container: &ContainerSpec| {
        let lines = container.env.iter();
        let name = |line: &str| line.split('=').next().unwrap_or_default().to_owned();
        lines.map(|line| (name(line), line.clone())).collect()
    };
    all.extend(names("environment", &env(old), &env(new)));
    all.extend(names("labels", &old.labels, &new.labels));
    for (word, kind) in [
        ("secrets", PayloadKind::Secret),
        ("configs", PayloadKind::Config),
    ] {
        let files = |container: &ContainerSpec| {
            let own = container.payloads.iter().filter(|it| it.kind == kind);
            own.map(|it| (it.file.target.clone(), it.clone())).collect()
        };
        all.extend(names(word, &files(old), &files(new)));
    }
    all.extend(words([
        (
            "command",
            (&old.command, &old.args) != (&new.command, &new.args),
        ),
        ("volumes", old.mounts != new.mounts),
        ("healthcheck", old.healthcheck != new.healthcheck),
        ("user", (&old.user, &old.groups) != (&new.user, &new.groups)),
        ("working_dir", old.dir != new.dir),
        ("hostname", old.hostname != new.hostname),
    ]));
    let rest = |it: &ContainerSpec| {
        let flags = (it.tty, it.open_stdin, it.read_only, it.init);
        (
            flags,
            it.stop_signal.clone(),
            it.stop_grace_period,
            it.confinement.clone(),
        )
    };
    // The order of variables counts, too.
    if rest(old) != rest(new) || (all.is_empty() && old != new) {
        all.push("other settings".to_owned());
    }
    all
}

fn words<const N: usize>(all: [(&str, bool); N]) -> impl Iterator<Item = String> {
    let changed = all.into_iter().filter(|(_, differs)| *differs);
    changed.map(|(word, _)| word.to_owned())
}

/// Lists the keys that come, go, or get another value.
fn names<T: PartialEq>(
    word: &str,
    old: &BTreeMap<String, T>,
    new: &BTreeMap<String, T>,
) -> Option<String> {
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let named = keys
        .into_iter()
        .filter_map(|key| match (old.get(key), new.get(key)) {
            (None, _) => Some(format!("+{key}")),
            (_, None) => Some(format!("-{key}")),
            (old, new) => (old != new).then(|| key.clone()),
        });
    let mut named: Vec<String> = named.collect();
    if named.len() > NAMES {
        let more = named.split_off(NAMES).len();
        named.push(format!("and {more} more"));
    }
    (!named.is_empty()).then(|| format!("{word} {}", named.join(" ")))
}

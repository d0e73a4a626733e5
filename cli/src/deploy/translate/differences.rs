//! Keys that do less in a swarm than under Compose, or something else. Each gets a warning.
//!
//! Invariant: a key that confines a service is not among them. It is applied or refused.

use serde_json::Value;

use super::{Moved, Translation};
use crate::compose::{
    confinement::CANNOT_APPLY,
    project::{entries, items, texts},
};

/// Keys that confine a service in a way that a swarm lacks.
const RESTRICTIONS: &[&str] = &[
    "blkio_config",
    "cgroup_parent",
    "cpu_count",
    "cpu_percent",
    "storage_opt",
    "userns_mode",
];

/// Keys of a service that are left out.
pub(super) const WITHOUT_EFFECT: &[&str] = &[
    "annotations",
    "attach",
    "cpu_rt_period",
    "cpu_rt_runtime",
    "credential_spec",
    "develop",
    "external_links",
    "mac_address",
    "mem_swappiness",
    "oom_kill_disable",
];

/// A key of services, whether a service as the project has it is affected, and the difference.
type Difference = (&'static str, fn(&Value) -> bool, &'static str);

const DIFFERENCES: &[Difference] = &[
    (
        "restart",
        |it| it["restart"].is_string() && !ends(it),
        "a restart makes a new container, which keeps only the files in volumes",
    ),
    (
        "restart",
        ends,
        "a service that has ended runs again only when a deployment changes it",
    ),
    (
        "healthcheck",
        |it| it["healthcheck"]["test"].is_array() && it["healthcheck"]["disable"] != true,
        "a task that becomes unhealthy is replaced",
    ),
    (
        "cpu_period",
        |it| it["cpu_period"].as_u64().is_some_and(|it| it != 100_000),
        "the period is 100 ms; the share of CPU time is kept",
    ),
    (
        "mem_reservation",
        |it| it["mem_reservation"].is_string(),
        RESERVES,
    ),
    (
        "deploy.resources.reservations.memory",
        |it| it["deploy"]["resources"]["reservations"]["memory"].is_string(),
        RESERVES,
    ),
    (
        "networks.*.ipv4_address",
        |it| entries(&it["networks"]).any(|(_, own)| own["ipv4_address"].is_string()),
        "it is the service's virtual IP; tasks have other addresses on their interfaces",
    ),
    (
        "tmpfs",
        |it| texts(&it["tmpfs"]).any(|text| !text.contains("mode=")),
        "without the option mode it has 1777, also over a directory of the image",
    ),
    (
        "build.labels",
        |it| entries(&it["build"]["labels"]).next().is_some(),
        "they are labels of the image, and not of its containers",
    ),
    (
        "gpus.*.options",
        |it| {
            let devices = &it["deploy"]["resources"]["reservations"]["devices"];
            let mut all = items(&it["gpus"]).chain(items(devices));
            all.any(|request| entries(&request["options"]).next().is_some())
        },
        "options of devices have no effect in a swarm",
    ),
];
const RESERVES: &str = "the memory is reserved on the task's node, and is no soft limit";

fn ends(service: &Value) -> bool {
    ["no", "false"].iter().any(|it| service["restart"] == *it)
}

pub(super) fn refuse_restrictions(service: &mut Moved) -> Result<(), String> {
    // Tasks are in the user namespace of their node.
    if service.from["userns_mode"] == "host" {
        service.take("userns_mode");
    }
    let found = RESTRICTIONS.iter().find(|key| service.take(key).is_some());
    found.map_or(Ok(()), |key| Err(service.refused(key, CANNOT_APPLY)))
}

impl Translation<'_> {
    pub(super) fn without_effect(&mut self, moved: &mut Moved, paths: &[&str]) {
        for path in paths {
            if moved.take(path).is_some() {
                let key = path.replace('/', ".");
                self.warnings
                    .push(moved.refused(&key, "this key has no effect in a swarm"));
            }
        }
    }

    /// Notes the differences of common keys. They are shown only when the service is created.
    pub(super) fn note_differences(&mut self, key: &str, service: &Value) {
        let found = DIFFERENCES
            .iter()
            .filter(|(_, applies, _)| applies(service));
        for (field, _, text) in found {
            self.note(key, format!("services.*.{field}: {text}"));
        }
    }

    pub(super) fn note(&mut self, key: &str, text: String) {
        self.notes.push((self.full_name(key), text));
    }
}

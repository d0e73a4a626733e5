//! Seccomp filters that crun has compiled, for later containers with the same profile. Compiling one is a
//! fifth of a container's start, and some builds of crun have no cache for it.
//!
//! Invariants: a filter is taken only from a container without annotations for crun, which could have
//! changed it. A spec keeps its profile, so a runtime that ignores the annotation enforces the same.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use oci_spec::runtime::{LinuxSeccomp, Spec};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::path::Path;
use wsw_api::TaskId;
use wsw_archive::files;

/// Beginning of crun's annotations, and the one that has a compiled filter.
const OF_CRUN: &str = "run.oci.";
const FILTER: &str = "run.oci.seccomp_bpf_data";
/// File with the filter, in crun's state of a container.
const FILE: &str = "seccomp.bpf";
/// Size of the kernel's longest filter.
const MAX_FILTER_BYTES: u64 = 4_096 * 8;
/// Profiles that are kept; the oldest one goes. The default one differs by capabilities.
const MAX_PROFILES: usize = 16;
/// Containers that compile one profile and are watched for the result.
const MAX_COMPILING: usize = 64;

/// See the module's documentation.
#[derive(Default)]
pub(super) struct CompiledFilters(Mutex<VecDeque<Profile>>);

struct Profile {
    rules: LinuxSeccomp,
    /// In base64.
    filter: Option<String>,
    compiling: VecDeque<TaskId>,
}

impl CompiledFilters {
    /// Adds the filter of its profile to a spec, or notes that this container will compile it.
    pub(super) fn add_to(&self, spec: &mut Spec, task: TaskId) {
        let mut profiles = self.0.lock();
        for profile in profiles.iter_mut() {
            profile.compiling.retain(|other| *other != task);
        }
        let mut annotations = spec.annotations().iter().flatten();
        let has_own = annotations.any(|(name, _)| name.starts_with(OF_CRUN));
        let rules = spec.linux().as_ref().and_then(|it| it.seccomp().as_ref());
        let Some(rules) = rules.filter(|_| !has_own) else {
            return;
        };
        let Some(profile) = profiles.iter_mut().find(|known| known.rules == *rules) else {
            profiles.truncate(MAX_PROFILES - 1);
            return profiles.push_front(Profile {
                rules: rules.clone(),
                filter: None,
                compiling: [task].into(),
            });
        };
        match &profile.filter {
            Some(filter) => {
                let annotations = spec.annotations_mut().get_or_insert_default();
                annotations.insert(FILTER.to_owned(), filter.clone());
            }
            None => {
                profile.compiling.truncate(MAX_COMPILING - 1);
                profile.compiling.push_front(task);
            }
        }
    }

    /// Takes the filter of a container that was just created. `states` is crun's directory, in `/run`.
    pub(super) fn learn(&self, states: &Path, task: TaskId) {
        let mut profiles = self.0.lock();
        let Some(profile) = profiles.iter_mut().find(|it| it.compiling.contains(&task)) else {
            return;
        };
        let file = states.join(task.to_string()).join(FILE);
        let bytes = files::read_bounded(&file, MAX_FILTER_BYTES).unwrap_or_default();
        if !bytes.is_empty() {
            profile.filter = Some(STANDARD.encode(bytes));
            profile.compiling.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Prepares and creates a container. Returns the filter that its spec got.
    fn create(
        filters: &CompiledFilters,
        errno: u32,
        annotation: &str,
        file: &str,
    ) -> Option<String> {
        let seccomp = json!({"defaultAction": "SCMP_ACT_ERRNO", "defaultErrnoRet": errno});
        let spec = json!({"annotations": {annotation: ""}, "linux": {"seccomp": seccomp}});
        let (mut spec, task) = (serde_json::from_value(spec).unwrap(), TaskId::default());
        filters.add_to(&mut spec, task);
        let states = tempfile::tempdir().unwrap();
        let state = states.path().join(task.to_string());
        std::fs::create_dir(&state).unwrap();
        std::fs::write(state.join(FILE), file).unwrap();
        filters.learn(states.path(), task);
        let filter = spec.annotations().as_ref()?.get(FILTER)?;
        String::from_utf8(STANDARD.decode(filter).unwrap()).ok()
    }

    #[test]
    fn filters_go_to_containers_with_the_same_profile() {
        let filters = CompiledFilters::default();
        assert_eq!(create(&filters, 1, "team", ""), None);
        assert_eq!(create(&filters, 1, "team", "one"), None);
        assert_eq!(create(&filters, 2, "team", "two"), None);
        assert_eq!(create(&filters, 1, "team", "later").unwrap(), "one");
        assert_eq!(create(&filters, 2, "team", "later").unwrap(), "two");
    }

    #[test]
    fn containers_with_annotations_for_crun_neither_give_nor_get_one() {
        let (filters, own) = (CompiledFilters::default(), "run.oci.seccomp.receiver");
        assert_eq!(create(&filters, 1, own, "changed"), None);
        assert_eq!(create(&filters, 1, "team", "one"), None);
        assert_eq!(create(&filters, 1, own, "changed"), None);
        assert_eq!(create(&filters, 1, "team", "later").unwrap(), "one");
    }
}

//! Changes of a spec with which a service keeps its data as it would under Compose: lasting names for
//! anonymous volumes, the scope `cluster`, the order `stop-first`, and a constraint to one node.
//!
//! Invariant: the same project gives the same spec again, so that a repeated release changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::automation::STACK;
use wsw_api::id::NodeId;
use wsw_api::labels::SCOPE;
use wsw_api::service_labels::is_stopped;
use wsw_api::spec::{Mount, MountKind, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder};
use wsw_api::volume::NAMED;
use wsw_api::volume::data::{self, Data, Use};
use wsw_api::volume::settings;

/// Beginning of the constraint that keeps a service on one node.
pub(crate) const PIN: &str = "node.id==";
/// Beginning of a name that stands for the volumes of earlier tasks.
const ADOPTED: &str = "{{if";
/// Characters of a mount's target in the name of its volume.
const NAME_CHARACTERS: usize = 24;

/// Returns the data of a service's tasks, with the placeholders in its names.
pub(crate) fn uses(spec: &ServiceSpec) -> Vec<Use> {
    data::uses(&spec.task.container, &spec.annotations.labels)
}

pub(crate) fn is_anonymous(mount: &Mount) -> bool {
    mount.kind == MountKind::Volume && mount.source.is_empty()
}

/// True for a mount whose volume a release has named.
pub fn is_named_by_release(mount: &Mount) -> bool {
    mount.labels().is_some_and(|own| own.contains_key(NAMED))
}

/// Returns the mount at a path of the container.
pub(crate) fn mount_at<'a>(spec: &'a ServiceSpec, target: &str) -> Option<&'a Mount> {
    let mut mounts = spec.task.container.mounts.iter();
    mounts.find(|mount| mount.target.trim_end_matches('/') == target.trim_end_matches('/'))
}

/// Returns the lasting name of an anonymous volume, such as `shop_db.data-524ebd.{{.Task.Slot}}`. Each
/// replica has a volume of its own. `adopted` has the volumes that some slots have already.
pub(crate) fn volume_name(
    spec: &ServiceSpec,
    target: &str,
    adopted: &BTreeMap<u32, String>,
) -> String {
    let target = target.trim_end_matches('/');
    let last = target.rsplit('/').next().unwrap_or_default().chars();
    let word: String = (last
        .filter(char::is_ascii_alphanumeric)
        .take(NAME_CHARACTERS))
    .collect();
    // FNV-1a tells apart targets with the same last component.
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = target.bytes().fold(0x811c_9dc5, step) >> 8;
    let slot = match spec.mode {
        ServiceMode::Replicated { .. } => ".{{.Task.Slot}}",
        ServiceMode::ReplicatedJob {
            total_completions: 2..,
            ..
        } => ".{{.Task.Slot}}",
        _ => "",
    };
    let name = format!("{}.{word}-{hash:06x}{slot}", spec.annotations.name);
    adopted.iter().rfold(name, |others, (slot, own)| {
        format!("{ADOPTED} eq .Task.Slot \"{slot}\"}}}}{own}{{{{else}}}}{others}{{{{end}}}}")
    })
}

/// Splits such a name into the volume that one slot has adopted, and the name for the other slots.
pub(crate) fn split_adopted(name: &str) -> Option<(&str, &str)> {
    let rest = name
        .strip_prefix(ADOPTED)?
        .strip_prefix(" eq .Task.Slot \"")?;
    let rest = rest
        .trim_start_matches(|c: char| c.is_ascii_digit())
        .strip_prefix("\"}}")?;
    let (own, others) = rest.strip_suffix("{{end}}")?.split_once("{{else}}")?;
    (!own.contains("{{")).then_some((own, others))
}

/// Gives the anonymous volume at `target` a name, and adds its mount if the spec has none.
pub(crate) fn name_volume(spec: &mut ServiceSpec, target: &str, name: String) {
    let target = mount_at(spec, target)
        .map_or(target, |own| &own.target)
        .to_owned();
    let mounts = &mut spec.task.container.mounts;
    if !mounts.iter().any(|mount| mount.target == target) {
        mounts.push(Mount {
            kind: MountKind::Volume,
            target: target.clone(),
            ..Mount::default()
        });
    }
    let stack = spec.annotations.labels.get_key_value(STACK);
    for mount in mounts.iter_mut().filter(|mount| mount.target == target) {
        mount.source.clone_from(&name);
        let labels = &mut mount.volume.get_or_insert_default().labels;
        labels.insert(NAMED.to_owned(), String::new());
        labels.extend(stack.map(|(key, value)| (key.clone(), value.clone())));
    }
}

/// Makes a service stop its old tasks first, in updates or in rollbacks.
pub(crate) fn stop_first(config: &mut Option<UpdateConfig>) {
    if let Some(config) = config {
        config.order = UpdateOrder::StopFirst;
    }
}

/// Gives a service the scope `cluster`, unless it has a scope.
pub(crate) fn give_one_home(spec: &mut ServiceSpec) {
    let scope = spec.annotations.labels.entry(SCOPE.to_owned());
    scope.or_insert_with(|| "cluster".to_owned());
}

/// Returns the node that a constraint names by its id.
pub(crate) fn pinned(spec: &ServiceSpec) -> Option<NodeId> {
    let mut constraints = spec.task.placement.constraints.iter();
    constraints.find_map(|text| text.strip_prefix(PIN)?.parse().ok())
}

/// Returns the paths of nodes in which a service keeps data.
pub(crate) fn written_paths(spec: &ServiceSpec) -> impl Iterator<Item = Data> + use<> {
    let holds = |it: &Use| it.writes && !it.is_per_node && matches!(it.data, Data::Path(_));
    uses(spec).into_iter().filter(holds).map(|it| it.data)
}

/// Returns one of those paths, if the service is kept on their node.
pub(crate) fn pinning_path(spec: &ServiceSpec) -> Option<Data> {
    pinned(spec).and_then(|_| written_paths(spec).next())
}

/// Keeps a service on one node.
pub(crate) fn pin(spec: &mut ServiceSpec, node: NodeId) {
    if pinned(spec).is_none() {
        spec.task.placement.constraints.push(format!("{PIN}{node}"));
    }
}

/// Returns the spec that a rollback from `current` to `earlier` writes. If a release or a stop has begun to keep the
/// service's data since `earlier`, its tasks stay with that data.
pub(crate) fn for_rollback(earlier: &Arc<ServiceSpec>, current: &ServiceSpec) -> Arc<ServiceSpec> {
    let labels = &current.annotations.labels;
    let is_kept = settings::has_one_home([labels]) || is_stopped(labels);
    if earlier.annotations.labels.contains_key(SCOPE) || !is_kept {
        return earlier.clone();
    }
    let mut spec = ServiceSpec::clone(earlier);
    let mounts = current.task.container.mounts.iter();
    for mount in mounts.filter(|own| is_named_by_release(own) && own.source.starts_with(ADOPTED)) {
        if mount_at(earlier, &mount.target).is_none_or(is_anonymous) {
            name_volume(&mut spec, &mount.target, mount.source.clone());
            stop_first(&mut spec.update);
            stop_first(&mut spec.rollback);
        }
    }
    let (before, now) = (uses(earlier), uses(current));
    let keeps_path = data::contested(&before, &now).any(|data| matches!(data, Data::Path(_)));
    let is_free = earlier
        .task
        .placement
        .constraints
        .iter()
        .all(|own| current.task.placement.constraints.contains(own));
    if let Some(node) = pinned(current).filter(|_| keeps_path && is_free) {
        pin(&mut spec, node);
    }
    Arc::new(spec)
}

/// True if the next task of a slot continues the work of the last one, on whichever node.
pub(crate) fn has_lasting_slots(spec: &ServiceSpec) -> bool {
    match spec.mode {
        ServiceMode::Replicated { .. } => true,
        ServiceMode::ReplicatedJob {
            total_completions, ..
        } => total_completions <= 1,
        ServiceMode::Global | ServiceMode::GlobalJob => false,
    }
}

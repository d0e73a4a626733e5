//! Services and networks that a release cannot reach by updates, and so removes and creates again.
//!
//! Owns: the choice of them, by trial on a copy of the state, and the first phase of such a release.
//! Invariant: whatever two services contest, both are replaced. So the others can be written in any order,
//! in the release and in its rollback.

use super::preview::{order, try_out};
use super::{Action, writes};
use crate::store::StoredRelease;
use crate::store::subnets_of;
use crate::{Mint, Store, control};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::automation::STACK;
use wsw_api::control::Write;
use wsw_api::entry::{Change, Entry};
use wsw_api::error::Result;
use wsw_api::feature::Feature;
use wsw_api::host_labels::SERVICE;
use wsw_api::labels::AFTER;
use wsw_api::network::{Network, NetworkSpec};
use wsw_api::registry::AuthFrom;
use wsw_api::release::{NetworkSwap, Part, State, Step};
use wsw_api::service_labels::is_compose;
use wsw_api::spec::{PublishMode, ServiceSpec};
use wsw_api::subnet::Subnet;
use wsw_api::{NetworkId, Time};

fn apply(copy: &mut Store, changes: Vec<Change>) {
    let entry = Entry {
        changes,
        ..Entry::default()
    };
    copy.apply(copy.index() + 1, &entry);
}

/// Removes a service from a copy of the state, as if its tasks had exited.
fn drop_service(copy: &mut Store, name: &str) {
    if let Some(id) = copy.service_by_name(name).map(|it| it.id) {
        let tasks = copy.tasks_of_service(&id).map(|task| task.id).collect();
        apply(
            copy,
            vec![Change::RemoveTasks(tasks), Change::RemoveService(id)],
        );
    }
}

fn is_attached(spec: &ServiceSpec, network: NetworkId) -> bool {
    spec.task.networks.iter().any(|it| it.network == network)
}

/// True if two networks differ in more than their names, labels and options.
pub fn is_another(one: &NetworkSpec, other: &NetworkSpec) -> bool {
    (one.internal, one.ipv6, &one.ipam.pools, &one.driver)
        != (other.internal, other.ipv6, &other.ipam.pools, &other.driver)
}

/// Finds the networks of a stack that have to make way for wanted ones. One stays if anything uses it that
/// the release does not write; `kept` are such services of the stack.
pub fn swaps(
    view: &Store,
    (stack, kept): (&str, &[String]),
    wanted: &[NetworkSpec],
    mint: &mut Mint<'_>,
) -> Vec<NetworkSwap> {
    let is_own =
        |labels: &BTreeMap<String, String>| labels.get(STACK).is_some_and(|it| it == stack);
    let is_free = |old: &&Arc<Network>| {
        let mut users = view.services().filter(|it| is_attached(&it.spec, old.id));
        is_own(&old.spec.annotations.labels)
            && view.containers_in(&old.id).next().is_none()
            && users.all(|it| {
                is_own(&it.spec.annotations.labels) && !kept.iter().any(|name| name == it.name())
            })
    };
    let mut all: Vec<NetworkSwap> = Vec::new();
    for new in wanted.iter().filter(|_| view.knows(Feature::Compose)) {
        let pools = new.ipam.pools.iter();
        let asked: Vec<Subnet> = pools.filter_map(|it| it.subnet.parse().ok()).collect();
        let is_in_the_way = |old: &&Arc<Network>| {
            wanted.iter().all(|it| it.annotations.name != old.name())
                && all.iter().all(|swap| swap.old.0 != old.id)
                && subnets_of(old).any(|own| asked.iter().any(|it| it.overlaps(&own)))
        };
        let old = match view.network_by_name(&new.annotations.name) {
            Some(old) => Some(old).filter(|old| is_another(&old.spec, new)),
            None => view.networks().find(is_in_the_way),
        };
        all.extend(old.filter(is_free).map(|old| NetworkSwap {
            old: (old.id, old.spec.clone()),
            new: (NetworkId::from_bytes(mint()), new.clone()),
        }));
    }
    all
}

/// Returns the swaps that bring back the networks of an earlier release.
pub fn swaps_back(view: &Store, stack: &str, number: u64) -> Vec<NetworkSwap> {
    let later = view.releases_of(stack).filter(|it| it.head.number > number);
    let mut all: Vec<NetworkSwap> = Vec::new();
    let done = later.filter(|it| matches!(it.head.state, State::Complete | State::Paused));
    for swap in done.flat_map(|it| &it.head.networks) {
        match all.iter_mut().find(|back| back.old.0 == swap.old.0) {
            Some(back) => back.old = swap.new.clone(),
            None => all.push(reversed(swap)),
        }
    }
    all.retain(|back| view.network(&back.new.0).is_none());
    all
}

fn reversed(swap: &NetworkSwap) -> NetworkSwap {
    NetworkSwap {
        old: swap.new.clone(),
        new: swap.old.clone(),
    }
}

/// Returns the changes that replace networks without services.
pub(super) fn swap(view: &Store, swaps: &[NetworkSwap], now: Time) -> Result<Vec<Change>> {
    let (mut copy, mut all) = (view.clone(), Vec::new());
    let old = swaps.iter().filter(|it| view.network(&it.old.0).is_some());
    let removals = old.map(|it| (Write::RemoveNetwork { id: it.old.0 }, it.old.0));
    let creations = swaps.iter().map(|it| {
        let spec = Box::new(it.new.1.clone());
        (Write::CreateNetwork { spec }, it.new.0)
    });
    for (write, id) in removals.chain(creations) {
        let changes = control::handle(&copy, &write, now, &mut || *id.as_bytes())?.changes;
        all.extend(changes.clone());
        apply(&mut copy, changes);
    }
    Ok(all)
}

/// Replaces networks in a copy of the state, which loses their services.
pub fn try_swaps(copy: &mut Store, swaps: &[NetworkSwap], now: Time) -> Result<()> {
    if swaps.is_empty() {
        return Ok(());
    }
    let users =
        (copy.services()).filter(|it| swaps.iter().any(|swap| is_attached(&it.spec, swap.old.0)));
    for name in Vec::from_iter(users.map(|it| it.name().to_owned())) {
        drop_service(copy, &name);
    }
    let changes = swap(copy, swaps, now)?;
    apply(copy, changes);
    Ok(())
}

/// Marks the parts that are replaced, and removes their services from the copy, which has the new networks.
/// Returns the reason for each.
pub fn mark_replaced(
    (view, copy): (&Store, &mut Store),
    parts: &mut [Arc<Part>],
    swaps: &[NetworkSwap],
    now: Time,
) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    if !view.knows(Feature::Compose) {
        return all;
    }
    let mut mark = |copy: &mut Store, parts: &mut [Arc<Part>], name: &str, why: String| {
        all.entry(name.to_owned()).or_insert(why);
        drop_service(copy, name);
        for part in parts
            .iter_mut()
            .filter(|it| it.name == name)
            .map(Arc::make_mut)
        {
            (part.is_replaced, part.step) = (true, Step::Waiting);
        }
    };
    let before = copy.clone();
    let changed = Vec::from_iter(parts.iter().filter(|it| it.step == Step::Waiting).cloned());
    for part in &changed {
        let old = view.service_by_name(&part.name).map(|it| &it.spec);
        let uses = |spec: Option<&Arc<ServiceSpec>>, id| spec.is_some_and(|it| is_attached(it, id));
        let is_swapped =
            |it: &&NetworkSwap| uses(old, it.old.0) || uses(part.spec.as_ref(), it.new.0);
        if let Some(swap) = swaps.iter().find(is_swapped) {
            let why = format!("network {} is replaced", swap.old.1.annotations.name);
            mark(copy, parts, &part.name, why);
        }
    }
    // Against the services as they are, since a rollback needs the takers of replaced services, too.
    for (part, spec) in changed
        .iter()
        .filter_map(|it| Some((it, it.spec.as_ref()?)))
    {
        for rival in rivals(&before, parts, spec, now) {
            let why = match rival == part.name {
                true => "its mode changes".to_owned(),
                false => format!("{} takes a port or an address of {rival}", part.name),
            };
            mark(copy, parts, &rival, why.clone());
            mark(copy, parts, &part.name, why);
        }
    }
    while let Err((taker, giver, data)) = order(copy, parts).map(drop) {
        let why = format!("{taker} takes over {data} from {giver}");
        mark(copy, parts, &giver, why.clone());
        mark(copy, parts, &taker, why);
    }
    all
}

/// Returns the services of a release that are in the way of a spec, as they are now.
fn rivals(view: &Store, parts: &[Arc<Part>], spec: &ServiceSpec, now: Time) -> BTreeSet<String> {
    let name = &spec.annotations.name;
    let current = |part: &Part| Some(&*view.service_by_name(&part.name)?.spec);
    let others = parts
        .iter()
        .filter(|it| it.name != *name && it.step != Step::Unchanged);
    let on_nodes = others
        .filter(|it| current(it).is_some_and(|old| yields(old, it.spec.as_deref(), spec, view)));
    let mut found: BTreeSet<String> = on_nodes.map(|it| it.name.clone()).collect();
    // Dependencies and joins may be reversed: the order of the writes takes care of those.
    let mut probe = spec.clone();
    probe.annotations.labels.remove(AFTER);
    (probe.task.container.labels).retain(|_, value| !value.starts_with(SERVICE));
    let fits = |store: &Store| {
        let write = writes::write(store, name, Some(&probe), None, AuthFrom::Spec);
        write.is_some_and(|it| try_out(&mut store.clone(), &it, now, &mut || [0xff; 16]).is_ok())
    };
    // An unchanged service can have an address by chance. Its data has lasting names if a release has
    // written it with the label.
    let mut candidates = Vec::from_iter(parts.iter().filter(|part| {
        current(part)
            .is_some_and(|old| part.step != Step::Unchanged || is_compose(&old.annotations.labels))
    }));
    candidates.sort_by_key(|part| (part.name != *name, part.step == Step::Unchanged));
    let mut without = view.clone();
    while !fits(&without) {
        let mut fewer = without.clone();
        let last = candidates.iter().find(|part| {
            drop_service(&mut fewer, &part.name);
            fits(&fewer)
        });
        // The spec is wrong by itself, which the review reports.
        let Some(last) = last else { break };
        drop_service(&mut without, &last.name);
        found.insert(last.name.clone());
    }
    found
}

/// True if a service gives up ports of its nodes that another spec gets. No write is refused for these, but
/// the new tasks could not start.
fn yields(old: &ServiceSpec, new: Option<&ServiceSpec>, taker: &ServiceSpec, view: &Store) -> bool {
    let ports = |spec: &ServiceSpec| {
        let own = spec
            .endpoint
            .ports
            .iter()
            .filter(|it| it.mode == PublishMode::Host && it.published != 0);
        // On the network of the node a program may take any port.
        let any = spec.task.host_network.then_some(None);
        BTreeSet::from_iter(own.map(|it| Some((it.protocol, it.published))).chain(any))
    };
    let had = view.service_by_name(&taker.annotations.name);
    let taken = &ports(taker) - &had.map(|it| ports(&it.spec)).unwrap_or_default();
    !(&ports(old) - &new.map(ports).unwrap_or_default()).is_disjoint(&taken)
}

/// Returns the next steps while a release, or its rollback, makes way for the replaced services; none once
/// it has.
pub(super) fn make_way(
    view: &Store,
    StoredRelease { head, parts }: &StoredRelease,
) -> Option<Vec<Action>> {
    let is_back = head.state == State::RollingBack;
    let replaced = || parts.values().filter(|part| part.is_replaced);
    let is_next = |part: &&Arc<Part>| match part.step {
        Step::Waiting => !is_back,
        Step::Applied(_) => is_back,
        _ => false,
    };
    let steps = replaced().filter(is_next);
    let steps: Vec<_> = steps
        .map(|it| Action::Clear(head.clone(), it.clone()))
        .collect();
    // A node that is down is not waited for: when it returns, it stops the tasks.
    let is_stopping = || {
        let removed = view.all_services().filter(|it| it.pending_delete);
        let mut own =
            removed.filter(|it| parts.get(it.name()).is_some_and(|part| part.is_replaced));
        own.any(|service| {
            let mut tasks = view.tasks_of_service(&service.id).peekable();
            tasks.peek().is_none()
                || tasks.any(|it| it.node.is_none_or(|node| !view.is_down(&node)))
        })
    };
    if !steps.is_empty() || (replaced().next().is_some() && is_stopping()) {
        return Some(steps);
    }
    let swaps = head
        .networks
        .iter()
        .map(|it| if is_back { reversed(it) } else { it.clone() });
    let swaps: Vec<_> = swaps
        .filter(|it| view.network(&it.new.0).is_none())
        .collect();
    (!swaps.is_empty()).then(|| vec![Action::Swap(head.clone(), swaps)])
}

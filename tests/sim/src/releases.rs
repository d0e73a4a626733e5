//! Releases of a stack while leaders fail, tasks fail, and users cancel.
//!
//! Invariants: a release ends; then its services are all new or all old, unless it is paused with a
//! reason. While it is deployed, no service is new before the one that it depends on.

use crate::chance;
use crate::client::ask;
use crate::cluster::with_panics;
use crate::history::Fate;
use crate::runtime::block_on;
use crate::settle::settle;
use crate::small_cluster::{SmallCluster, service};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::sleep;
use wsw_api::automation::STACK;
use wsw_api::control::Write;
use wsw_api::labels::AFTER;
use wsw_api::release::{DEFAULT_TIMEOUT, Part, Release, State, Step};
use wsw_api::spec::{NodeRole, ServiceMode, ServiceSpec};
use wsw_planner::{Store, release};

const NAMES: [&str; 4] = ["app_a", "app_b", "app_c", "app_d"];
const BROKEN: &str = "broken";

/// Images of the stack's services, by name.
type Images = BTreeMap<String, String>;

pub fn images(store: &Store) -> Images {
    let own = store.services().filter(|it| NAMES.contains(&it.name()));
    own.map(|it| (it.name().to_owned(), it.spec.task.container.image.clone()))
        .collect()
}

/// Chooses the next version of the stack: a service may be missing, the same, new or broken.
fn next(old: &Images, number: u64) -> Images {
    let image = |name: &str| match chance::below(12) {
        0 if name != "app_a" => None,
        1 => Some(BROKEN.to_owned()),
        2 | 3 if name != "app_a" && old.contains_key(name) => old.get(name).cloned(),
        _ => Some(format!("app:{number}")),
    };
    NAMES
        .into_iter()
        .filter_map(|name| Some((name.to_owned(), image(name)?)))
        .collect()
}

fn spec(name: &str, image: &str) -> Arc<ServiceSpec> {
    let mut spec = service(ServiceMode::Replicated { replicas: 2 });
    spec.annotations.name = name.into();
    spec.annotations.labels.insert(STACK.into(), "app".into());
    if name == "app_b" {
        spec.annotations
            .labels
            .insert(AFTER.into(), "a:healthy".into());
    }
    spec.task.container.image = image.into();
    Arc::new(spec)
}

pub fn parts(old: &Images, new: &Images) -> Vec<Arc<Part>> {
    let named = NAMES
        .into_iter()
        .filter(|name| old.contains_key(*name) || new.contains_key(*name));
    let part = |name: &str| Part {
        name: name.into(),
        spec: new.get(name).map(|image| spec(name, image)),
        auth: None,
        step: if old.get(name) == new.get(name) {
            Step::Unchanged
        } else {
            Step::Waiting
        },
        before: None,
        is_replaced: false,
    };
    named.map(part).map(Arc::new).collect()
}

/// Makes the running tasks of broken images exit.
fn fail_broken(small: &SmallCluster, store: &Store) {
    for host in 0..small.world.hosts.len() {
        let is_broken = |task: &_| {
            store
                .task(task)
                .and_then(|it| store.template(&it.service, it.template))
                .is_some_and(|it| it.spec.container.image == BROKEN)
        };
        small
            .running(host)
            .into_iter()
            .filter(is_broken)
            .for_each(|task| small.fail(host, task));
    }
}

/// Follows a release to its end, and disturbs it. Returns none if it did not begin.
async fn follow(
    small: &mut SmallCluster,
    number: u64,
    (old, new): (&Images, &Images),
) -> Result<Option<Arc<Release>>, String> {
    let common = small.world.common.clone();
    let mut down: Option<usize> = None;
    for _ in 0..20_000 {
        sleep(chance::millis(50, 150)).await;
        let store = common.checks.newest().ok_or("there is no state")?;
        fail_broken(small, &store);
        let head = store.release("app", number).map(|it| it.head.clone());
        let is_active = head.as_ref().is_some_and(|it| it.state.is_in_progress());
        let now = images(&store);
        if head.as_ref().is_some_and(|it| it.state == State::Deploying)
            && now.get("app_b") != old.get("app_b")
        {
            assert_eq!(now.get("app_a"), new.get("app_a"), "b came before a");
        }
        let leader =
            (0..3).find(|host| common.net.door(*host).is_some_and(|it| it.manager.leads()));
        match (down, leader) {
            (Some(host), _) if !is_active || chance::per_mille(30) => {
                small.world.hosts[host].start();
                down = None;
            }
            (None, _) if !is_active => return Ok(head.filter(|it| it.state != State::Staged)),
            (None, Some(host)) if chance::per_mille(10) => {
                small.world.hosts[*down.insert(host)].kill()
            }
            (None, _) if chance::per_mille(1) => drop(
                ask(
                    &common,
                    Write::CancelRelease {
                        stack: "app".into(),
                    },
                )
                .await,
            ),
            _ => {}
        }
    }
    Err(format!("release {number} does not end"))
}

/// Returns the states in which the releases ended.
async fn deploy_while_leaders_fail(ends: &mut Vec<State>) -> Result<(), String> {
    let mut small = SmallCluster::with_managers(3, None).await?;
    small.add(2, NodeRole::Worker).await?;
    let common = small.world.common.clone();
    for _ in 0..8 {
        let store = common.checks.newest().ok_or("there is no state")?;
        let number = release::next_number(&store, "app").map_err(|it| it.message)?;
        let old = images(&store);
        let new = next(&old, number);
        let head = Release {
            stack: "app".into(),
            number,
            id: chance::next(),
            timeout: DEFAULT_TIMEOUT,
            ..Release::default()
        };
        // Clients also die between their requests.
        for write in release::begin(&store, &head, &parts(&old, &new)) {
            if chance::per_mille(50) || !matches!(ask(&common, write).await, Fate::Done(_)) {
                break;
            }
        }
        let end = follow(&mut small, number, (&old, &new)).await?;
        let now = images(&common.checks.newest().ok_or("there is no state")?);
        match end.as_ref().map(|it| (it.state, &it.failure)) {
            Some((State::Complete, None)) => assert_eq!(now, new),
            None | Some((State::RolledBack, Some(_))) => assert_eq!(now, old),
            Some((State::Paused, Some(failure))) => assert!(!failure.message.is_empty()),
            other => return Err(format!("release {number} ended as {other:?}")),
        }
        ends.extend(end.map(|it| it.state));
    }
    settle(&mut small.world).await
}

#[test]
fn stack_ends_wholly_new_or_wholly_old() {
    let mut ends = Vec::new();
    for seed in 0..wsw_test_support::size::sized(3, 200) {
        chance::begin(seed);
        let result = with_panics(|| block_on(deploy_while_leaders_fail(&mut ends)));
        assert_eq!(result, Ok(()), "seed {seed}");
    }
    assert!(
        ends.contains(&State::Complete) && ends.contains(&State::RolledBack),
        "{ends:?}"
    );
}

//! Decisions on a small cluster whose workers report a load that the test sets.

use super::*;
use crate::fixture::scale::follow_load;
use crate::fixture::{World, node_id, service_id, spec};
use proptest::prelude::*;
use wsw_api::entry::Change;
use wsw_api::feature::announce;
use wsw_api::object::{UpdateState, UpdateStatus};
use wsw_api::spec::{Availability, PortConfig, PublishMode, ServiceMode, ServiceSpec};
use wsw_api::task::{DesiredState, Task, TaskState, TaskStatus};

/// A cluster with one service, and the leader's measurements.
struct Setup {
    world: World,
    autoscale: Autoscale,
    id: ServiceId,
}

fn ruled(min: u32, max: u32, target: &str) -> ServiceSpec {
    let mut spec = spec("web", 1);
    follow_load(&mut spec, min, max, target);
    spec.endpoint.ports = vec![PortConfig {
        target: 80,
        published: 80,
        mode: PublishMode::Ingress,
        ..PortConfig::default()
    }];
    spec
}

impl Setup {
    fn new(spec: ServiceSpec) -> Self {
        let mut world = World::latest(2);
        world.now = Time(1_000 * SECOND);
        let id = world.create(spec);
        world.settle();
        Self {
            world,
            autoscale: Autoscale::default(),
            id,
        }
    }

    fn replicas(&self) -> u64 {
        let service = self.world.store.service(&self.id).unwrap();
        self.world.store.replicas(service)
    }

    fn reason(&self) -> &str {
        &self.world.store.scale(&self.id).unwrap().reason
    }

    /// Applies the decisions of this moment, and lets the workers carry them out.
    fn decide(&mut self) {
        self.apply_decisions();
        self.world.settle();
    }

    fn apply_decisions(&mut self) {
        let decisions = self.autoscale.decide(&self.world.store, self.world.now);
        let changes = decisions.into_iter().map(|(service, scale)| {
            let scale = Some(scale);
            Change::SetScale { service, scale }
        });
        self.world.apply(changes.collect());
    }

    /// Lets each task fail at its start for some seconds.
    fn fail(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.world.now = self.world.now.after(SECOND);
            self.apply_decisions();
            self.world.plan();
            let tasks: Vec<Arc<Task>> = self.world.store.tasks().cloned().collect();
            for task in tasks.iter().filter(|task| task.status.state.is_live()) {
                match task.desired {
                    DesiredState::Ready => {}
                    DesiredState::Shutdown | DesiredState::Remove => {
                        self.world.say(task, TaskState::Shutdown);
                    }
                    DesiredState::Running | DesiredState::Complete => self.reject(task),
                }
            }
            self.world.plan();
        }
    }

    fn reject(&mut self, task: &Task) {
        let Some(node) = task.node else { return };
        let session = self.world.store.session(&node).unwrap();
        let mut status = TaskStatus::new(TaskState::Rejected, self.world.now, "preparing");
        status.err = "No such image: app".into();
        let rows = vec![(task.id, status)];
        self.world.apply(vec![Change::Statuses {
            node,
            session,
            rows,
        }]);
    }

    /// Reports the load of one second from each node with a task. The load is the service's, in
    /// requests in flight and begun.
    fn second(&mut self, requests: u32) -> u64 {
        self.second_without(requests, None)
    }

    /// The same without the report of one node.
    fn second_without(&mut self, requests: u32, silent: Option<u64>) -> u64 {
        self.world.now = self.world.now.after(SECOND);
        let placed = self.world.store.placed(&self.id);
        let nodes: Vec<NodeId> = placed
            .filter(|(_, counts)| counts.running > 0)
            .map(|(node, _)| node)
            .collect();
        for (number, node) in (0..).zip(&nodes) {
            if silent.is_some_and(|silent| *node == node_id(silent)) {
                continue;
            }
            let count = u32::try_from(nodes.len()).unwrap();
            let part = requests / count + u32::from(number < requests % count);
            let load = Load {
                in_flight: part,
                begun: part.into(),
                cpu: u64::from(part) * 10 * MILLISECOND,
                elapsed: SECOND,
            };
            let rows = [(self.id, load)];
            self.autoscale.report(*node, &rows, self.world.now);
        }
        self.decide();
        self.replicas()
    }

    fn seconds(&mut self, count: u32, requests: u32) -> u64 {
        for _ in 0..count {
            self.second(requests);
        }
        self.replicas()
    }
}

#[test]
fn tenfold_load_scales_up_with_one_report() {
    let mut web = Setup::new(ruled(1, 50, "inflight=20"));
    assert_eq!(web.seconds(5, 20), 1);
    assert_eq!(web.second(200), 10);
    assert_eq!(web.reason(), "200 requests in flight, 20 per replica");
    let running = web.world.store.running_tasks(&web.id);
    assert_eq!(running, 10, "the orchestrator uses the number in force");
    let spec = &web.world.store.service(&web.id).unwrap().spec;
    let mode = ServiceMode::Replicated { replicas: 1 };
    assert_eq!(spec.mode, mode, "the specification stays");
}

#[test]
fn oscillating_load_keeps_the_highest_number() {
    let mut web = Setup::new(ruled(1, 50, "inflight=20"));
    web.second(200);
    for _ in 0..10 {
        assert_eq!(web.seconds(15, 10), 10);
        assert_eq!(web.seconds(5, 200), 10);
    }
    assert_eq!(web.seconds(59, 30), 10);
    assert_eq!(web.seconds(3, 30), 2);
    assert_eq!(
        web.reason(),
        "less load for a minute: 30 requests in flight, 20 per replica"
    );
}

#[test]
fn load_close_to_the_target_changes_nothing() {
    let mut web = Setup::new(ruled(1, 50, "rate=100"));
    assert_eq!(web.second(1_000), 10);
    assert_eq!(web.seconds(100, 1_090), 10);
    assert_eq!(web.seconds(100, 910), 10);
    assert_eq!(web.second(1_110), 12);
    assert_eq!(web.reason(), "1110 requests per second, 100 per replica");
}

#[test]
fn changes_are_a_second_apart() {
    let mut web = Setup::new(ruled(1, 50, "inflight=20"));
    assert_eq!(web.second(40), 2);
    let load = Load {
        in_flight: 400,
        ..Load::default()
    };
    for node in [1, 2] {
        let rows = [(web.id, load)];
        web.autoscale.report(node_id(node), &rows, web.world.now);
    }
    for replicas in [2, 2, 2, 40] {
        web.world.now = web.world.now.after(300 * MILLISECOND);
        web.decide();
        assert_eq!(web.replicas(), replicas, "without another report");
    }
    assert_eq!(web.autoscale.next_wake(), None);
}

#[test]
fn missing_reports_never_lower_the_number() {
    let mut web = Setup::new(ruled(0, 50, "inflight=20"));
    assert_eq!(web.second(200), 10);
    // Node 2 is silent, and node 1 without load.
    for _ in 0..200 {
        assert_eq!(web.second_without(0, Some(2)), 10);
    }
    web.world.now = web.world.now.after(1_000 * SECOND);
    web.decide();
    assert_eq!(web.replicas(), 10, "no reports at all");
    assert_eq!(web.second(0), 10);
    assert_eq!(web.seconds(62, 0), 0);
}

#[test]
fn reporting_workers_decide_for_older_ones() {
    let mut spec = ruled(0, 50, "inflight=20");
    spec.mode = ServiceMode::Replicated { replicas: 10 };
    let mut web = Setup::new(spec);
    web.world.set_node(2, |node| {
        announce(Arc::make_mut(&mut node.description), 3);
    });
    assert_eq!(web.second_without(200, Some(2)), 10, "half of it is known");
    assert_eq!(web.second_without(400, Some(2)), 20);
    for _ in 0..62 {
        web.second_without(0, Some(2));
    }
    assert_eq!(web.replicas(), 2, "one on each node");
    assert_eq!(web.second_without(400, Some(2)), 20);
}

#[test]
fn new_leader_waits_for_a_full_window() {
    let mut web = Setup::new(ruled(1, 50, "inflight=20"));
    assert_eq!(web.second(200), 10);
    web.seconds(50, 20);
    web.autoscale = Autoscale::default();
    web.decide();
    assert_eq!(web.autoscale.next_wake(), None, "nothing was reported");
    assert_eq!(web.seconds(60, 20), 10);
    assert_eq!(web.seconds(2, 20), 1);
}

#[test]
fn idle_service_sleeps_until_a_request_waits() {
    let mut web = Setup::new(ruled(0, 5, "inflight=20"));
    assert_eq!(web.seconds(60, 0), 1);
    assert_eq!(web.seconds(2, 0), 0);
    assert_eq!(web.reason(), "no requests for a minute");
    let is_asleep = |web: &Setup| {
        let service = web.world.store.service(&web.id).unwrap();
        web.world.store.is_asleep(service)
    };
    assert!(is_asleep(&web));
    assert_eq!(web.world.store.running_tasks(&web.id), 0);
    web.autoscale.wake(web.id);
    web.autoscale.wake(service_id(99));
    assert!(web.autoscale.next_wake().unwrap() <= web.world.now);
    web.decide();
    assert!(!is_asleep(&web));
    assert_eq!((web.replicas(), web.reason()), (1, "requests are waiting"));
    assert_eq!(web.seconds(30, 1), 1);
    assert_eq!(web.seconds(60, 0), 1);
}

#[test]
fn service_that_never_becomes_ready_sleeps_again() {
    let mut web = Setup::new(ruled(0, 5, "inflight=20"));
    assert_eq!(web.seconds(62, 0), 0);
    web.autoscale.wake(web.id);
    web.fail(290);
    assert_eq!(web.replicas(), 1);
    web.fail(20);
    assert_eq!(web.replicas(), 0);
    let reason = "no task became ready within 5 minutes: No such image: app";
    assert_eq!(web.reason(), reason);
    let service = web.world.store.service(&web.id).unwrap();
    assert_eq!(web.world.store.wake_failure(service), Some(reason));
    let shown = web.world.show(web.id);
    assert_eq!(shown.lines().count(), 1, "{shown}");
    assert!(shown.contains("[No such image: app]"), "{shown}");
    web.world.agenda.mark_all();
    assert!(web.world.plan().is_empty(), "the last task stays");

    web.autoscale.wake(web.id);
    web.decide();
    assert_eq!((web.replicas(), web.reason()), (1, "requests are waiting"));
    let shown = web.world.show(web.id);
    assert_eq!(shown.lines().count(), 1, "{shown}");
    assert!(shown.contains("running running"), "{shown}");
    assert_eq!(web.seconds(400, 1), 1, "it is ready");
}

#[test]
fn woken_service_waits_for_a_node() {
    let mut web = Setup::new(ruled(0, 5, "inflight=20"));
    assert_eq!(web.seconds(62, 0), 0);
    for number in [1, 2] {
        web.world.set_node(number, |node| {
            node.spec.availability = Availability::Drain;
        });
    }
    web.autoscale.wake(web.id);
    web.fail(400);
    assert_eq!(web.replicas(), 1, "it starts with the first node");
}

#[test]
fn unreachable_service_keeps_one_replica() {
    let mut spec = ruled(0, 5, "inflight=20");
    spec.endpoint.ports.clear();
    let mut worker = Setup::new(spec);
    assert_eq!(worker.seconds(200, 0), 1, "nothing could wake it");
}

#[test]
fn cpu_is_measured_by_the_limit() {
    let mut spec = ruled(1, 50, "cpu=50%");
    spec.task.resources.limits.nano_cpus = SECOND / 2;
    let mut web = Setup::new(spec);
    // 100 requests take one CPU, which is two limits.
    assert_eq!(web.second(100), 4);
    assert_eq!(web.reason(), "200% CPU, 50% per replica");
}

#[test]
fn extreme_reports_stay_within_the_bounds() {
    for target in ["inflight=1", "rate=1", "cpu=1%"] {
        let mut web = Setup::new(ruled(1, 7, target));
        let load = Load {
            in_flight: u32::MAX,
            begun: u64::MAX,
            cpu: u64::MAX,
            elapsed: 0,
        };
        for node in [1, 2] {
            let rows = [(web.id, load), (service_id(99), load)];
            web.autoscale.report(node_id(node), &rows, web.world.now);
        }
        web.decide();
        assert_eq!(web.replicas(), 7, "{target}");
        assert_eq!(web.autoscale.services.len(), 1, "unknown ones are dropped");
    }
}

#[test]
fn number_stays_during_an_update() {
    let mut web = Setup::new(ruled(1, 50, "inflight=20"));
    assert_eq!(web.second(200), 10);
    let status = UpdateStatus {
        state: UpdateState::Updating,
        started_at: web.world.now,
        completed_at: None,
        message: String::new(),
        progress: None,
    };
    let service = (**web.world.store.service(&web.id).unwrap()).clone();
    let updating = Service {
        update_status: Some(status),
        ..service
    };
    web.world
        .apply(vec![Change::PutService(Box::new(updating))]);
    let service = web.world.store.service(&web.id).unwrap().clone();
    let mut measured = ServiceMeasurements::default();
    let rule = web.world.store.scale_rule(&service).unwrap();
    for second in 0..200 {
        let now = web.world.now.after(second * SECOND);
        for node in [1, 2] {
            let load = Load::default();
            measured
                .reports
                .insert(node_id(node), Report { at: now, load });
        }
        let decided = measured.evaluate(&web.world.store, &service, &rule, now);
        assert_eq!(decided, Outcome::Keep);
    }
}

#[test]
fn scaling_waits_for_old_managers() {
    let mut world = World::new(1);
    let id = world.create(ruled(3, 5, "inflight=20"));
    let service = world.store.service(&id).unwrap();
    assert_eq!(world.store.replicas(service), 1);
    assert!(world.store.scale_rule(service).is_none());
    let wanted = world
        .store
        .tasks()
        .filter(|task| task.desired == DesiredState::Running);
    assert!(wanted.count() <= 1);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    /// A number is never below the need of the moment, and falls only to what was enough for the
    /// whole window.
    #[test]
    fn numbers_follow_any_load(
        min in 0..3_u32,
        loads in prop::collection::vec((0..400_u32, 1..90_u32), 1..12),
    ) {
        let mut web = Setup::new(ruled(min, 9, "inflight=20"));
        let mut needs = Vec::new();
        for (load, seconds) in loads {
            for _ in 0..seconds {
                let before = web.replicas();
                if before == 0 && load > 0 {
                    web.autoscale.wake(web.id);
                    web.decide();
                    prop_assert_eq!(web.replicas(), 1);
                    needs.clear();
                    continue;
                }
                let after = web.second(load);
                needs.push(u64::from(load.div_ceil(20)));
                prop_assert!((u64::from(min)..=9).contains(&after));
                let is_enough = u64::from(load) * 10 <= after * 20 * 11;
                prop_assert!(is_enough || after == 9, "{} replicas for {}", after, load);
                if after < before {
                    prop_assert!(needs.len() > 60);
                    let highest = needs.iter().rev().take(60).max();
                    prop_assert!(highest.is_some_and(|highest| *highest <= after.max(min.into())));
                }
            }
        }
    }
}

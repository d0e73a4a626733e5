//! Tests of updates that are judged by their requests, with a gateway's own counter.

use super::stage_tests::{labelled, pass};
use super::update_tests::{running, service, set_image, status};
use crate::fixture::{World, node_id};
use wsw_api::gateway::requests::Counter;
use wsw_api::id::ServiceId;
use wsw_api::labels::{HTTP_ROUTE, OFFLINE, UPDATE_HOLD, UPDATE_MAX_ERRORS, UPDATE_STAGES};
use wsw_api::object::{NodeState, UpdateState};
use wsw_api::spec::{FailureAction, UpdateConfig};
use wsw_api::task::TaskState;

const CANARY: [(&str, &str); 2] = [(UPDATE_STAGES, "1"), (UPDATE_HOLD, "1m")];

/// A service with four replicas and its visitors.
#[derive(Clone)]
struct Site {
    world: World,
    id: ServiceId,
    /// Requests per second.
    rate: usize,
    /// State of a linear congruential generator.
    random: u64,
}

impl Site {
    fn new(labels: &[(&str, &str)]) -> Self {
        let update = UpdateConfig {
            failure_action: FailureAction::Rollback,
            ..UpdateConfig::default()
        };
        let spec = labelled(service(4, update), &[(HTTP_ROUTE, "shop.example")]);
        let mut world = World::latest(2);
        let id = world.create(labelled(spec, labels));
        pass(&mut world, 1);
        Self {
            world,
            id,
            rate: 50,
            random: 0,
        }
    }

    fn draw(&mut self) -> usize {
        self.random = (self.random.wrapping_mul(6_364_136_223_846_793_005)).wrapping_add(1);
        (self.random >> 33) as usize
    }

    /// Sends the requests of one second. `errors` are those of the old and the new version, per mille.
    fn visit(&mut self, counter: &mut Counter, errors: [usize; 2]) {
        let (view, id) = (self.world.store.clone(), self.id);
        counter.judge(super::judged(&view, view.service(&id).unwrap()));
        let mut tasks = Vec::from_iter(view.tasks_of_service(&id));
        tasks.retain(|it| it.is_runnable() && it.status.state == TaskState::Running);
        for _ in 0..self.rate {
            let template = tasks[self.draw() % tasks.len()].template;
            let is_new = view.template(&id, template).unwrap().spec.container.image == "new";
            let is_error = self.draw() % 1_000 < errors[usize::from(is_new)];
            counter.add(template, is_error, || "GET shop.example/cart (500)".into());
        }
        let rows = Vec::from_iter(counter.report().map(|report| (id, report)));
        (self.world.agenda).report(&view, node_id(1), rows, self.world.now);
    }

    /// Updates the service after a minute of requests. `errors` gets the seconds since then. Returns the time
    /// that the update was in progress, and the most new tasks that it had.
    fn update(&mut self, mut errors: impl FnMut(&mut World, u64) -> [usize; 2]) -> (u64, usize) {
        let (mut counter, before) = (Counter::default(), errors(&mut self.world, 0));
        (0..60).for_each(|_| self.visit(&mut counter, before));
        set_image(&mut self.world, self.id, "new");
        let mut most = 0;
        for second in 1..600 {
            pass(&mut self.world, 1);
            if status(&self.world, self.id).state != UpdateState::Updating {
                pass(&mut self.world, 10);
                return (second, most);
            }
            most = most.max(running(&self.world, self.id).0);
            let errors = errors(&mut self.world, second);
            self.visit(&mut counter, errors);
        }
        panic!("the update does not end");
    }

    fn is_rolled_back(&self) -> bool {
        status(&self.world, self.id).state == UpdateState::RollbackCompleted
    }

    fn message(&self) -> String {
        status(&self.world, self.id).message
    }
}

#[test]
fn version_that_fails_requests_is_rolled_back_in_its_first_stage() {
    let mut site = Site::new(&CANARY);
    assert_eq!(site.update(|_, _| [0, 1_000]), (2, 1));
    let message = site.message();
    assert!(message.starts_with("rollback completed; failed requests: "));
    assert!(
        message.ends_with("GET shop.example/cart (500)"),
        "{message}"
    );
}

#[test]
fn update_that_pauses_for_its_requests_keeps_a_good_task() {
    for parallelism in [0, 3, 4, 9] {
        let mut site = Site::new(&[]);
        site.world.update(site.id, |spec| {
            let update = spec.update.get_or_insert_default();
            (update.failure_action, update.parallelism) = (FailureAction::Pause, parallelism);
        });
        site.update(|_, _| [0, 1_000]);
        pass(&mut site.world, 600);
        assert_eq!(status(&site.world, site.id).state, UpdateState::Paused);
        assert_eq!(running(&site.world, site.id), (3, 1), "{parallelism}");
    }
}

#[test]
fn last_task_stays_while_no_node_fits_the_new_version() {
    let mut site = Site::new(&[]);
    site.world.update(site.id, |spec| {
        spec.update.get_or_insert_default().parallelism = 0;
        spec.task.container.image = "new".into();
        spec.task.resources.reservations.memory_bytes = 1 << 60;
    });
    pass(&mut site.world, 60);
    assert_eq!(running(&site.world, site.id), (0, 1));
}

#[test]
fn good_version_replaces_the_last_task_too_if_all_may_go_at_once() {
    let mut site = Site::new(&[]);
    (site.world).update(site.id, |spec| {
        spec.update.get_or_insert_default().parallelism = 0
    });
    site.update(|_, _| [0, 0]);
    assert_eq!(status(&site.world, site.id).state, UpdateState::Completed);
    assert_eq!(running(&site.world, site.id), (4, 0));
}

#[test]
fn version_that_fails_the_requests_of_a_returning_node_goes_back_there() {
    for (errors, tasks) in [(0, (4, 0)), (1_000, (2, 2))] {
        let mut site = Site::new(&[(OFFLINE, "keep")]);
        let (id, mut counter) = (site.id, Counter::default());
        (0..60).for_each(|_| site.visit(&mut counter, [0, 0]));
        site.world.node_status(2, NodeState::Down);
        site.world.update(id, |spec| {
            spec.update.get_or_insert_default().parallelism = 2;
            spec.task.container.image = "new".into();
        });
        pass(&mut site.world, 60);
        assert_eq!(status(&site.world, id).state, UpdateState::Completed);

        site.world.node_status(2, NodeState::Ready);
        for _ in 0..30 {
            pass(&mut site.world, 1);
            site.visit(&mut counter, [0, errors]);
        }
        assert_eq!(running(&site.world, id), tasks, "{}", site.message());
    }
}

#[test]
fn every_routed_service_is_judged_unless_that_is_turned_off() {
    for (limit, is_judged) in [(None, true), (Some("60%"), false), (Some("off"), false)] {
        let mut site = Site::new(&Vec::from_iter(limit.map(|it| (UPDATE_MAX_ERRORS, it))));
        site.update(|_, _| [5, 300]);
        assert_eq!(site.is_rolled_back(), is_judged, "{}", site.message());
    }
}

#[test]
fn update_without_requests_passes_and_says_so() {
    let mut site = Site::new(&CANARY);
    site.rate = 0;
    site.update(|_, _| [0, 1_000]);
    assert!(site.message().ends_with("no requests were counted"));
}

#[test]
fn errors_of_all_stages_add_up() {
    let mut site = Site::new(&[(UPDATE_STAGES, "1"), (UPDATE_HOLD, "manual")]);
    let (id, mut counter) = (site.id, Counter::default());
    site.visit(&mut counter, [0, 0]);
    set_image(&mut site.world, id, "new");
    pass(&mut site.world, 10);
    site.rate = 0;
    let mut fail = |site: &mut Site| {
        site.visit(&mut counter, [0, 0]);
        let new = site.world.store.service(&id).unwrap().template;
        (0..3).for_each(|_| counter.add(new, true, String::new));
        site.visit(&mut counter, [0, 0]);
        pass(&mut site.world, 10);
    };
    fail(&mut site);
    assert!(
        site.message()
            .ends_with("fails more requests than the old one"),
        "{}",
        site.message()
    );
    site.world
        .write(wsw_api::control::Write::PromoteService { id })
        .unwrap();
    fail(&mut site);
    assert!(site.is_rolled_back(), "{}", site.message());
}

#[test]
fn dead_database_fails_no_update() {
    for outage in [0..600, 0..20, 10..30, 10..600, 55..70] {
        let mut site = Site::new(&CANARY);
        site.update(|_, second| [usize::from(outage.contains(&second)) * 1_000; 2]);
        assert!(!site.is_rolled_back(), "{outage:?}: {}", site.message());
    }
}

#[test]
fn new_leader_judges_before_the_hold_ends() {
    let mut site = Site::new(&CANARY);
    let (_, most) = site.update(|world, second| {
        if (55..63).contains(&second) {
            world.agenda = crate::Agenda::new();
        }
        [0, usize::from(second >= 63) * 1_000]
    });
    assert!(site.is_rolled_back() && most == 1, "{}", site.message());
}

#[test]
fn good_versions_stay_and_bad_ones_do_not() {
    // The full size prints the figures of the manual.
    let updates: u64 = wsw_test_support::size::sized(100, 1_000);
    let canary = [(UPDATE_STAGES, "1"), (UPDATE_HOLD, "30s")];
    for errors in [[5, 5], [50, 50], [5, 100]] {
        let site = Site::new(&canary);
        let is_rolled_back = |random: &u64| {
            let mut site = Site {
                random: random.wrapping_mul(0x9e37_79b9_7f4a_7c15),
                ..site.clone()
            };
            site.update(|_, _| errors);
            site.is_rolled_back()
        };
        let count = (0..updates).filter(is_rolled_back).count() as u64;
        println!("{errors:?} errors per mille: {count} of {updates} updates were rolled back");
        let wrong = if errors[0] == errors[1] {
            count
        } else {
            updates - count
        };
        assert!(wrong < updates.div_ceil(100).max(2), "{errors:?}: {wrong}");
    }
}

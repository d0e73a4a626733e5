//! Alerts of a cluster that is in use: none for releases, upgrades, elections and short faults, and one for
//! a fault that lasts.

use crate::client::ask;
use crate::cluster::with_panics;
use crate::releases::{images, parts};
use crate::runtime::block_on;
use crate::small_cluster::SmallCluster;
use crate::{chance, host};
use std::time::Duration;
use tokio::time::sleep;
use wsw_api::alert::settings::Settings;
use wsw_api::control::Write;
use wsw_api::release::{DEFAULT_TIMEOUT, Release};
use wsw_api::spec::NodeRole;
use wsw_api::time::{HOUR, MINUTE, Nanos, SECOND};
use wsw_planner::alerts::{Alerter, Clock};
use wsw_planner::problems::{Facts, Problems};
use wsw_planner::release;
use wsw_test_support::size::sized;

const MANAGERS: usize = 3;
const HOSTS: usize = 5;

/// A cluster, and the part of its leaders that decides on messages.
struct Watched {
    small: SmallCluster,
    settings: Settings,
    /// With the host that leads.
    alerter: Option<(usize, Alerter)>,
    messages: Vec<String>,
}

impl Watched {
    async fn look(&mut self) {
        let common = &self.small.world.common;
        let mut managers = (0..MANAGERS).filter_map(|it| Some((it, common.net.door(it)?)));
        let leader = managers.find(|(_, door)| door.manager.leads());
        (self.alerter).take_if(|(host, _)| leader.as_ref().is_none_or(|it| it.0 != *host));
        let Some((host, door)) = leader else { return };
        let (view, wall, monotonic) = (door.manager.store(), host::now(), host::now());
        let facts = Facts {
            now: wall,
            has_leader: true,
            unreachable: door.manager.unreachable(),
            failing: None,
            read_certificate: |_| None,
        };
        let clock = Clock { monotonic, wall };
        let new = || (host, Alerter::new(view.alerts().clone(), clock));
        let (_, alerter) = self.alerter.get_or_insert_with(new);
        alerter.observe(&view, &Problems::of(&view, &facts), clock);
        for message in alerter.due(&view, &self.settings, clock) {
            alerter.answered(&message, Ok(()), clock);
            self.messages.push(message.text());
        }
        let rows = alerter.unstored(&view);
        if !rows.is_empty() {
            ask(common, Write::SetAlerts(rows)).await;
        }
    }

    async fn pass(&mut self, period: Nanos) {
        let end = host::now().after(period);
        while host::now() < end {
            sleep(Duration::from_secs(2)).await;
            self.look().await;
        }
    }

    async fn release(&self) -> Result<(), String> {
        let common = &self.small.world.common;
        let store = common.checks.newest().ok_or("there is no state")?;
        let head = Release {
            stack: "app".into(),
            number: release::next_number(&store, "app").map_err(|it| it.message)?,
            id: chance::next(),
            timeout: DEFAULT_TIMEOUT,
            ..Release::default()
        };
        let new = ["app_a", "app_b"].map(|name| (name.into(), format!("app:{}", head.number)));
        for write in release::begin(&store, &head, &parts(&images(&store), &new.into())) {
            ask(common, write).await;
        }
        Ok(())
    }

    /// One of the things that happen in a week. It is over within a minute.
    async fn disturb(&mut self) -> Result<(), String> {
        let (number, period) = (chance::below(HOSTS), chance::below(58) as u64 * SECOND);
        let host = self.small.world.hosts[number].clone();
        match chance::below(5) {
            0 => self.release().await?,
            // An upgrade: one daemon after the other restarts.
            1 => {
                for host in self.small.world.hosts.clone() {
                    host.stop().await;
                    host.start();
                    self.pass(20 * SECOND).await;
                }
            }
            2 => {
                host.kill();
                self.pass(period).await;
                host.start();
            }
            3 => {
                self.small.isolate(number, true);
                self.pass(period).await;
                self.small.isolate(number, false);
            }
            _ => (chance::one(&self.small.running(number)).into_iter())
                .for_each(|task| self.small.fail(number, task)),
        }
        Ok(())
    }
}

async fn use_then_lose_a_worker(period: Nanos) -> Result<(), String> {
    let mut small = SmallCluster::with_managers(MANAGERS, None).await?;
    small.add(HOSTS - MANAGERS, NodeRole::Worker).await?;
    let config = b"receivers:\n  chat:\n    format: slack\n    secret: a\n";
    let mut own = Watched {
        small,
        settings: Settings::parse(config).map_err(|it| it.message)?,
        alerter: None,
        messages: Vec::new(),
    };
    let end = host::now().after(period);
    while host::now() < end {
        own.disturb().await?;
        // The same problem within five minutes would count as one that lasts.
        own.pass(7 * MINUTE).await;
    }
    assert_eq!(own.messages, [""; 0]);

    own.small.world.hosts[HOSTS - 1].kill();
    own.pass(4 * MINUTE).await;
    assert_eq!(own.messages.len(), 1, "{:?}", own.messages);
    let leader = own.alerter.as_ref().ok_or("there is no leader")?.0;
    own.small.world.hosts[leader].kill();
    own.pass(30 * SECOND).await;
    for host in [leader, HOSTS - 1] {
        own.small.world.hosts[host].start();
    }
    own.pass(7 * MINUTE).await;
    let [open, ended] = &own.messages[..] else {
        return Err(format!("not two messages: {:?}", own.messages));
    };
    assert!(open.contains("is down") && ended.starts_with("resolved"));
    Ok(())
}

/// In its full size, each seed is a busy day of about 16 events, without the idle time between them.
#[test]
fn only_a_fault_that_lasts_is_a_message() {
    for seed in 0..sized(1, 7) {
        chance::begin(seed);
        let result = with_panics(|| block_on(use_then_lose_a_worker(sized(HOUR / 4, 2 * HOUR))));
        assert_eq!(result, Ok(()), "seed {seed}");
    }
}

//! Faults: the seed decides which, when and for how long.
//!
//! Owns: the phase with faults. To add one: a variant of [`Fault`], its weight in `chosen`, its
//! beginning in `World::begin_fault` and, if it has one, its end in `World::end_fault`.
//! Invariant: `World::heal` removes everything that a fault leaves.

use crate::bugs::Bug;
use crate::chance;
use crate::cluster::World;
use crate::disk::Restore;
use crate::host::Host;
use crate::operator;
use crate::trace::event;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Entries that a manager without faults may lack at any moment.
const ON_THE_WAY: u64 = 2;
/// Time in which a restored manager receives everything again.
const CATCH_UP_PERIOD: Duration = Duration::from_secs(4);
/// Time in which managers without faults elect a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// A fault.
#[derive(Debug, Clone)]
enum Fault {
    /// A host's daemon is killed; its disk loses unsynced data.
    Kill(usize),
    /// The power of a host fails in the middle of a write.
    Power(usize, u64),
    /// All daemons are killed at once.
    KillAll,
    /// The leader is killed, and the power of another manager fails as it votes.
    Election(usize, usize, u64),
    /// A manager's daemon stops in good order.
    Stop(usize),
    /// Nothing passes between a host and all others.
    Isolate(usize),
    /// Nothing passes from one host to another; the opposite direction works.
    OneWay(usize, usize),
    /// Two halves are connected only through one host.
    Bridge(usize),
    /// Two parts are separated.
    Split(u64),
    /// Everything from and to a host is slow.
    Slow(usize),
    /// A disk is slow.
    SlowDisk(usize),
    /// An older copy of a manager's disk is restored while the others are well.
    Restore(usize, Restore),
    /// A disk has room for so many bytes only; other programs take freed space, or do not.
    FullDisk(usize, u64, bool),
    Role,
    Availability,
    /// The cluster's root certificate is replaced.
    Root,
}

/// Restored copies in a run with the bug that concerns them. The first copies are so new that nothing
/// is lost.
const RESTORES: u32 = 3;

/// Plays faults for this time.
pub async fn play(world: &mut World, length: Duration) {
    let mut until = Instant::now() + length;
    let mut open: Vec<(Instant, Fault)> = Vec::new();
    let mut next = Instant::now() + chance::millis(100, 2_000);
    let mut restores = 0;
    while Instant::now() < until {
        sleep(Duration::from_millis(50)).await;
        let now = Instant::now();
        let (over, rest) = open.into_iter().partition(|(end, _)| *end <= now);
        open = rest;
        let over: Vec<(Instant, Fault)> = over;
        over.into_iter()
            .for_each(|(_, fault)| world.end_fault(&fault));
        if now >= next {
            let calm = open.is_empty() && is_well(world);
            if calm {
                back_up(world);
            }
            let fault = chosen(world, calm);
            event!(world.common.trace, "fault: {fault:?}");
            world.begin_fault(&fault).await;
            let restored = matches!(fault, Fault::Restore(..));
            let now = if restored { Instant::now() } else { now };
            let end = now + chance::millis(300, 5_000);
            open.push((end, fault));
            next = now + chance::millis(100, 2_500);
            restores += u32::from(restored);
            if restores == RESTORES && world.common.bug == Some(Bug::RestoredUnheard) {
                // A later leader does not know what this manager has acknowledged, which would end
                // the effect of the bug.
                return;
            }
            if restored {
                // The next fault must come after it has caught up. The other faults keep their
                // time.
                next = end + CATCH_UP_PERIOD;
                until += next - now;
            }
        }
        if world.common.checks.offence().is_some() {
            return;
        }
    }
}

/// Waits until a manager leads. A machine that was reset must not start earlier: its vote could elect
/// one that lacks entries.
async fn wait_for_leader(world: &World) {
    let deadline = Instant::now() + ELECTION_TIMEOUT;
    let leads = |host: &Arc<Host>| {
        let door = world.common.net.door(host.number);
        door.is_some_and(|door| door.manager.leads())
    };
    while !world.hosts.iter().any(leads) {
        if Instant::now() >= deadline {
            return world
                .common
                .checks
                .fail("the others elect no leader".into());
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// True with three managers or more that all answer the leader and have applied what it has: then
/// the loss of one is survived, and that of its data, too.
fn is_well(world: &World) -> bool {
    let hosts = world.hosts.iter();
    let doors: Vec<_> = hosts
        .filter_map(|host| world.common.net.door(host.number))
        .collect();
    let leader = doors.iter().find(|door| door.manager.leads());
    leader.is_some_and(|leader| {
        let store = leader.manager.store();
        let managers = store.nodes().filter(|node| node.manager.is_some()).count();
        let is_current = doors
            .iter()
            .all(|door| door.manager.store().index() + ON_THE_WAY >= store.index());
        // The leader notices a failed manager only after some time.
        let all_run = doors.len() >= managers;
        managers >= 3 && all_run && leader.manager.unreachable().is_empty() && is_current
    })
}

/// Copies the disks of some managers.
fn back_up(world: &World) {
    for host in world.hosts.iter().filter(|host| host.is_managing()) {
        if !host.has_backup() || chance::below(4) == 0 {
            host.back_up();
        }
    }
}

fn chosen(world: &World, calm: bool) -> Fault {
    let any = chance::below(world.hosts.len());
    let managers: Vec<usize> = world
        .hosts
        .iter()
        .filter(|host| host.is_managing())
        .map(|host| host.number)
        .collect();
    let leader = managers.iter().copied().find(|host| {
        world
            .common
            .net
            .door(*host)
            .is_some_and(|door| door.manager.leads())
    });
    // Most faults hit the leader.
    let manager = leader
        .filter(|_| chance::below(2) == 0)
        .or_else(|| chance::one(&managers))
        .unwrap_or(any);
    let restorable: Vec<usize> = world
        .hosts
        .iter()
        .filter(|host| calm && host.is_managing() && host.has_backup())
        .map(|host| host.number)
        .collect();
    if let Some(host) = chance::one(&restorable)
        .filter(|_| chance::below(6) == 0 || world.common.bug == Some(Bug::RestoredUnheard))
    {
        return Fault::Restore(host, [Restore::Files, Restore::Machine][chance::below(2)]);
    }
    if world.common.bug == Some(Bug::VotesUnsynced) && chance::below(2) == 0 {
        return Fault::Election(
            manager,
            chance::one(&managers).unwrap_or(any),
            chance::next() % 4,
        );
    }
    if world.common.bug == Some(Bug::HearsOldLeader) && chance::below(2) == 0 {
        return Fault::Isolate(manager);
    }
    match chance::below(100) {
        0..18 => Fault::Kill(manager),
        18..27 => Fault::Power(manager, chance::next() % 60),
        27..31 => Fault::Election(
            manager,
            chance::one(&managers).unwrap_or(any),
            chance::next() % 4,
        ),
        31..34 => Fault::KillAll,
        34..40 => Fault::Stop(manager),
        40..48 => Fault::Kill(any),
        48..58 => Fault::Isolate(if chance::below(3) == 0 { any } else { manager }),
        58..66 => Fault::OneWay(manager, chance::one(&managers).unwrap_or(any)),
        66..70 => Fault::Bridge(manager),
        70..76 => Fault::Split(chance::next()),
        76..82 => Fault::Slow(any),
        82..86 => Fault::SlowDisk(manager),
        86..92 => Fault::FullDisk(manager, chance::next() % 4_096, chance::below(2) == 0),
        92..96 => Fault::Role,
        96..98 => Fault::Root,
        _ => Fault::Availability,
    }
}

impl World {
    async fn begin_fault(&mut self, fault: &Fault) {
        match fault {
            Fault::Kill(host) => self.hosts[*host].kill(),
            Fault::Power(host, calls) => self.hosts[*host].disk.set_fuse(*calls),
            Fault::Election(host, voter, calls) => {
                self.hosts[*voter].disk.set_vote_fuse(*calls);
                self.hosts[*host].kill();
            }
            Fault::Restore(host, how) => {
                // The power failure of an earlier fault may still be waiting for the next vote.
                self.hosts.iter().for_each(|host| host.disk.heal());
                self.hosts[*host].restore(*how);
                match how {
                    Restore::Files => self.hosts[*host].start(),
                    Restore::Machine => wait_for_leader(self).await,
                }
            }
            Fault::KillAll => self.hosts.iter().for_each(|host| host.kill()),
            Fault::Stop(host) => self.hosts[*host].stop().await,
            Fault::SlowDisk(host) => self.hosts[*host].disk.set_slow(true),
            Fault::FullDisk(host, left, taken) => self.hosts[*host].disk.fill(*left, *taken),
            Fault::Role => operator::change_role(self).await,
            Fault::Availability => operator::change_availability(self, false).await,
            Fault::Root => operator::replace_root(self).await,
            Fault::Slow(host) => self.slow(*host, (20, 300)),
            Fault::Isolate(_) | Fault::OneWay(..) | Fault::Bridge(_) | Fault::Split(_) => {
                self.cut(fault, true)
            }
        }
    }

    fn end_fault(&mut self, fault: &Fault) {
        match fault {
            Fault::Kill(_)
            | Fault::KillAll
            | Fault::Restore(..)
            | Fault::Power(..)
            | Fault::Election(..)
            | Fault::Stop(_) => {
                for host in self.hosts.iter().filter(|host| !host.is_up()) {
                    host.kill();
                    host.start();
                }
            }
            Fault::Role | Fault::Availability | Fault::Root => {}
            Fault::SlowDisk(host) => self.hosts[*host].disk.set_slow(false),
            Fault::FullDisk(host, ..) => self.hosts[*host].disk.make_room(),
            Fault::Slow(host) => self.slow(*host, (0, 4)),
            Fault::Isolate(_) | Fault::OneWay(..) | Fault::Bridge(_) | Fault::Split(_) => {
                self.cut(fault, false)
            }
        }
    }

    fn slow(&self, host: usize, range: (u64, u64)) {
        for other in 0..self.hosts.len() {
            self.common.net.slow(host, other, range);
            self.common.net.slow(other, host, range);
        }
    }

    /// Applies or removes the partition of a fault.
    fn cut(&self, fault: &Fault, cut: bool) {
        let side = |host: usize, bits: u64| bits >> (host % 64) & 1;
        for from in 0..self.hosts.len() {
            for to in (0..self.hosts.len()).filter(|to| *to != from) {
                let hit = match fault {
                    Fault::Isolate(host) => from == *host || to == *host,
                    Fault::OneWay(one, other) => (from, to) == (*one, *other),
                    Fault::Bridge(between) => {
                        from != *between
                            && to != *between
                            && side(from, 0b1010_1010_1010) != side(to, 0b1010_1010_1010)
                    }
                    Fault::Split(bits) => side(from, *bits) != side(to, *bits),
                    _ => false,
                };
                if hit {
                    self.common.net.cut(from, to, cut);
                }
            }
        }
    }
}

#[test]
fn restore_ends_power_failures_that_still_wait() {
    crate::small_cluster::play(async {
        let mut small = crate::small_cluster::SmallCluster::with_managers(3, None).await?;
        let world = &mut small.world;
        // No election follows the loss of a follower, so host 1 does not vote.
        let fault = Fault::Election(2, 1, 0);
        world.begin_fault(&fault).await;
        world.end_fault(&fault);
        crate::settle::settle(world).await?;
        assert!(is_well(world));
        world.hosts[0].back_up();
        let restore = Fault::Restore(0, Restore::Machine);
        world.begin_fault(&restore).await;
        world.common.checks.offence().map_or(Ok(()), Err)
    })
    .unwrap();
}

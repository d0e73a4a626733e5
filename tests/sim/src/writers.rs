//! Tasks that write to one copy of a volume at the same time.
//!
//! Owns: what users have asked for.
//! Invariant: only replicas, and services that a user has put on one volume, write side by side. None is
//! told to start after another was told to stop.

use crate::checks::Checks;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt;
use tokio::time::Instant;
use wsw_api::id::ServiceId;
use wsw_api::object::Template;
use wsw_api::spec::ServiceSpec;

/// Part of the report about two services that no user has put on one volume.
pub const UNASKED: &str = "which nobody asked for";

/// Part of the report about a start beside a task that is about to exit.
pub const STOPPING: &str = "which was told to stop";

/// One task, as far as its volumes are concerned.
#[derive(Debug, Clone)]
pub struct Writer {
    service: ServiceId,
    name: String,
    slot: u32,
    pub volumes: Vec<String>,
    /// Times at which the node got these orders.
    pub told_to_run: Instant,
    pub told_to_stop: Option<Instant>,
}

impl Writer {
    pub fn new(template: &Template, slot: u32, volumes: Vec<String>) -> Self {
        Self {
            service: template.service,
            name: template.annotations.name.clone(),
            slot,
            volumes,
            told_to_run: Instant::now(),
            told_to_stop: None,
        }
    }

    pub fn names(&self, volume: &str) -> bool {
        self.volumes.iter().any(|own| own == volume)
    }
}

impl fmt::Display for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "task {}.{}", self.name, self.slot)
    }
}

/// See the module's documentation.
#[derive(Default)]
pub struct Writers {
    /// Two services and their volume.
    side_by_side: Mutex<BTreeSet<[String; 3]>>,
}

impl Writers {
    /// Records that a user wants these services at the same time.
    pub fn ask_for(&self, specs: &[&ServiceSpec]) {
        let mut mounted = Vec::new();
        for spec in specs {
            let name = &spec.annotations.name;
            mounted.extend((spec.task.container.mounts.iter()).map(|it| (name, &it.source)));
        }
        for (one, volume) in &mounted {
            let others = mounted.iter().filter(|(_, other)| other == volume);
            let pairs = others.map(|(other, _)| [*one, *other, *volume].map(String::clone));
            self.side_by_side.lock().extend(pairs);
        }
    }

    /// Checks a task that starts against one that runs on the same node.
    pub fn check(&self, new: &Writer, old: &Writer, checks: &Checks) {
        for volume in new.volumes.iter().filter(|volume| old.names(volume)) {
            let pair = [&new.name, &old.name, volume].map(String::clone);
            let is_same_slot = (new.service, new.slot) == (old.service, old.slot);
            let is_asked = match new.name == old.name {
                true => new.service == old.service && !is_same_slot,
                false => self.side_by_side.lock().contains(&pair),
            };
            let why = match old.told_to_stop {
                Some(at) if !is_asked || at < new.told_to_run => STOPPING,
                None if !is_asked => UNASKED,
                _ => continue,
            };
            checks.fail(format!("{new} starts on {volume} beside {old}, {why}"));
        }
    }
}

//! The one list of the swarm's problems, for people, metrics and alerts.
//!
//! Owns: what counts as a problem, its advice and its cause, and the time after which it is an alert.
//! Invariant: only [`Problem::reason`] can quote a task, a node or a server. All other texts are wsw's own
//! words, the names of objects and descriptions of failed requests, so they can be sent elsewhere.
//! Never: changes anything.

mod delivery;
mod nodes;
mod routes;
mod services;
mod standbys;
mod volumes;

use crate::Store;
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::alert::settings::CONFIG;
use wsw_api::id::{NodeId, ServiceId, TaskId};
use wsw_api::problem::{Kind, Object, Subject};
use wsw_api::time::{HOUR, MINUTE, Nanos, Time};

/// Names, and the beginning and end of the validity in Unix time.
pub type ReadCertificate = fn(&[u8]) -> Option<(Vec<String>, u64, u64)>;

/// What a manager knows beside the state.
#[derive(Debug, Clone)]
pub struct Facts {
    /// Of the wall clock.
    pub now: Time,
    pub has_leader: bool,
    pub unreachable: BTreeSet<NodeId>,
    /// Receivers of alerts whose deliveries fail, with the reasons. Only the sender knows them; without
    /// them, the stored alerts count.
    pub failing: Option<BTreeMap<String, String>>,
    pub read_certificate: ReadCertificate,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub subject: Subject,
    pub kind: Kind,
    /// Of the object, for people.
    pub name: String,
    pub reason: String,
    /// Numbers that belong to it; may be empty.
    pub figures: String,
    /// A sentence that leads up to the command.
    pub advice: String,
    /// The command. A word in capitals stands for a value that the user chooses.
    pub fix: String,
    /// The task that shows it.
    pub task: Option<TaskId>,
    /// Another problem of the list that explains this one.
    pub cause: Option<Subject>,
    /// Services that are not well because of it.
    pub services: Vec<ServiceId>,
    /// Time for which it has to last to be an alert; none if it never is.
    pub delay: Option<Nanos>,
}

impl Problem {
    fn new(subject: Subject, kind: Kind, reason: impl Into<String>) -> Self {
        Self {
            name: subject.key.clone(),
            subject,
            kind,
            reason: reason.into(),
            figures: String::new(),
            advice: String::new(),
            fix: String::new(),
            task: None,
            cause: None,
            services: Vec::new(),
            delay: Some(delay(kind)),
        }
    }

    fn fixed_by(self, advice: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            advice: advice.into(),
            fix: fix.into(),
            ..self
        }
    }

    /// Applies the label `wsw.alert` of its service or node. Earlier versions accepted any value.
    fn labelled(mut self, labels: &BTreeMap<String, String>) -> Self {
        if let Ok(Some(delay)) = wsw_api::alert::delay(labels) {
            self.delay = delay;
        }
        self
    }

    /// The reason, for a reader who has asked about a service.
    pub fn explanation(&self) -> String {
        let Self { name, reason, .. } = self;
        match self.subject.object {
            Object::Backup | Object::Standby => format!("volume {name}: {reason}"),
            Object::Certificate => format!("{name}: {reason}"),
            _ => reason.clone(),
        }
    }

    /// The advice with its command.
    pub fn remedy(&self) -> String {
        format!("{}: {}", self.advice, self.fix)
    }
}

/// Time after which a problem of this kind usually is an alert.
const fn delay(kind: Kind) -> Nanos {
    match kind {
        Kind::VolumeLost
        | Kind::CertificateExpires
        | Kind::ReleaseFailed
        | Kind::NewImage
        | Kind::FailedOver
        | Kind::BackupOverdue
        | Kind::CheckFailed => 0,
        Kind::RouteFailing | Kind::DiskFull | Kind::NodeWarning | Kind::ReceiverFailing => {
            5 * MINUTE
        }
        // Pulls, migrations and health checks take their time. A backup is tried again after 10 minutes.
        Kind::Starting | Kind::Waiting | Kind::BackupFailed | Kind::Suspended => 15 * MINUTE,
        Kind::NoCertificate => HOUR,
        _ => 2 * MINUTE,
    }
}

/// See the module's documentation.
#[derive(Debug, Clone, Default)]
pub struct Problems {
    all: BTreeMap<Subject, Problem>,
    by_service: BTreeMap<ServiceId, BTreeSet<Subject>>,
}

impl Problems {
    /// Looks at the whole state.
    pub fn of(view: &Store, facts: &Facts) -> Self {
        let mut found = nodes::problems(view, facts);
        found.extend(services::problems(view, facts.now, &found));
        found.extend(services::releases(view));
        found.extend(delivery::sources(view));
        found.extend(delivery::images(view, facts.now));
        found.extend(routes::problems(view, facts));
        found.extend(volumes::problems(view));
        found.extend(standbys::problems(view));
        found.extend(receivers(view, facts));
        found.extend(suspended(view));
        found.into_iter().collect()
    }

    /// All that a manager without a leader can be sure of.
    pub fn without_leader() -> Self {
        [nodes::no_leader()].into_iter().collect()
    }

    pub fn get(&self, subject: &Subject) -> Option<&Problem> {
        self.all.get(subject)
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// All problems, causes before their effects.
    pub fn iter(&self) -> impl Iterator<Item = &Problem> {
        self.all.values()
    }

    /// The problems of a service, that of its tasks first. Without a leader, nothing proves that it has none.
    pub fn of_service(&self, id: &ServiceId) -> Vec<&Problem> {
        let subjects = self.by_service.get(id).into_iter().flatten();
        let mut all: Vec<_> = subjects.filter_map(|it| self.get(it)).collect();
        all.sort_by_key(|it| (it.subject.object != Object::Service, it.kind));
        all.extend(self.get(&Object::Managers.with("")));
        all
    }

    /// The cause of a problem, the cause of that, and so on.
    pub fn causes<'a>(&'a self, problem: &'a Problem) -> impl Iterator<Item = &'a Problem> {
        let cause = |it: &Problem| self.get(it.cause.as_ref()?);
        // Services cannot wait for each other in a cycle; the limit does not rely on that.
        std::iter::successors(cause(problem), move |it| cause(it)).take(self.all.len())
    }
}

impl FromIterator<Problem> for Problems {
    fn from_iter<T: IntoIterator<Item = Problem>>(found: T) -> Self {
        let mut list = Self::default();
        for problem in found {
            for service in &problem.services {
                let own = list.by_service.entry(*service).or_default();
                own.insert(problem.subject.clone());
            }
            list.all.entry(problem.subject.clone()).or_insert(problem);
        }
        let listed: BTreeSet<Subject> = list.all.keys().cloned().collect();
        for problem in list.all.values_mut() {
            problem.cause.take_if(|cause| !listed.contains(cause));
        }
        list
    }
}

/// What a restore has left for an administrator to do.
fn suspended(view: &Store) -> Option<Problem> {
    let (reason, advice, fix) = match crate::control::suspensions::list(view).len() {
        0 if !view.cluster()?.suspended.has_old_unlock_key => return None,
        0 => (
            "it has the unlock key of the backup, which may have been replaced since".to_owned(),
            "Make a new key, and store it",
            "wsw swarm unlock-key --rotate",
        ),
        count => (
            format!(
                "nodes, stacks and users may have lost their rights since the backup; suspended: {count}"
            ),
            "Remove what was withdrawn, and confirm the rest. For the list",
            "wsw swarm confirm",
        ),
    };
    let found = Problem {
        name: "swarm".into(),
        ..Problem::new(Object::Restore.with(""), Kind::Suspended, reason)
    };
    Some(found.fixed_by(advice, fix))
}

/// Problems of the alerts themselves.
fn receivers(view: &Store, facts: &Facts) -> Vec<Problem> {
    let problem = |name: &str, reason: &str| {
        Problem::new(Object::Receiver.with(name), Kind::ReceiverFailing, reason)
    };
    let settings = match view.alert_settings() {
        Ok(settings) => settings,
        Err(error) => {
            let fix = format!("wsw config update {CONFIG} FILE");
            return vec![problem(CONFIG, &error.message).fixed_by("Correct the config", fix)];
        }
    };
    let failing = settings.all().filter_map(|(name, receiver)| {
        let stored = || view.alerts().get(&Object::Receiver.with(name));
        let reason = match &facts.failing {
            Some(failing) => failing.get(name)?,
            None => &stored().filter(|it| it.ended.is_none())?.detail,
        };
        let found = Problem {
            figures: reason.clone(),
            ..problem(name, reason)
        };
        Some(found.fixed_by(
            format!("Try it with wsw alert test {name}. If its address has changed"),
            format!("wsw secret update {} FILE", receiver.secret),
        ))
    });
    failing.collect()
}

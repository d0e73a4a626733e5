//! The words of a message.
//!
//! Invariant: they have no character that a chat reads as a mention, a link or markup, and a line break
//! only between lines.

use crate::Store;
use std::sync::Arc;
use wsw_api::alert::Alert;
use wsw_api::alert::settings::{Receiver, Settings};
use wsw_api::problem::Object;
use wsw_api::time::{DAY, HOUR, MINUTE, Nanos, SECOND, Time};

/// Length of a text, beyond which alerts are counted. Discord takes 2,000 characters.
const MAX_TEXT: usize = 1_800;

/// Alerts for one receiver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    pub receiver: String,
    /// Name of the swarm; may be empty.
    pub swarm: String,
    pub alerts: Vec<Arc<Alert>>,
    /// Lasting problems that have no alert, because there are too many.
    pub uncounted: usize,
    /// By the wall clock.
    pub at: Time,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    Open,
    Resolved,
    Notice,
}

impl Status {
    pub fn of(alert: &Alert) -> Self {
        match alert.ended {
            None => Self::Open,
            Some(_) if alert.is_notice() => Self::Notice,
            Some(_) => Self::Resolved,
        }
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Resolved => "resolved",
            Self::Notice => "notice",
        }
    }
}

fn plain(text: &str) -> String {
    let is_plain = |it: char| it == ' ' || (it.is_ascii_graphic() && !"@<>&`[]".contains(it));
    text.chars()
        .map(|it| if is_plain(it) { it } else { '?' })
        .collect()
}

fn span(nanos: Nanos) -> String {
    let units = [(DAY, "days"), (HOUR, "hours"), (MINUTE, "minutes")];
    let (unit, word) =
        (units.into_iter().find(|(unit, _)| nanos >= 2 * unit)).unwrap_or((SECOND, "seconds"));
    format!("{} {word}", nanos / unit)
}

impl Message {
    pub(super) fn empty(settings: &Settings, receiver: &str, at: Time) -> Self {
        Self {
            receiver: receiver.to_owned(),
            swarm: settings.name.clone(),
            alerts: Vec::new(),
            uncounted: 0,
            at,
        }
    }

    /// The message of `wsw alert test`.
    pub fn test(settings: &Settings, receiver: &str, at: Time) -> Self {
        let notice = Alert {
            subject: Object::Notice.with("test"),
            name: receiver.to_owned(),
            summary: format!("this is a test of the receiver {receiver}"),
            detail: String::new(),
            advice: String::new(),
            stacks: Default::default(),
            since: at,
            ended: Some(at),
            told: Default::default(),
        };
        Self {
            alerts: vec![Arc::new(notice)],
            ..Self::empty(settings, receiver, at)
        }
    }

    /// Leaves out the names of other stacks and their services, if the receiver is that of a stack with grants.
    pub fn seen_by(mut self, view: &Store, receiver: &Receiver) -> Self {
        let stacks = &receiver.stacks;
        if !stacks.iter().any(|it| view.grants().contains_key(it)) {
            return self;
        }
        for alert in self.alerts.iter_mut().map(Arc::make_mut) {
            // These also affect the services outside of all stacks.
            let is_of_nodes = matches!(
                alert.subject.object,
                Object::Managers | Object::Nodes | Object::Node | Object::Machine
            );
            if is_of_nodes || !alert.stacks.iter().all(|it| stacks.contains(it)) {
                alert.detail.clear();
                alert.stacks.retain(|it| stacks.contains(it));
            }
        }
        self
    }

    /// The same for each attempt, also that of another leader: the FNV-1a hash of what it tells.
    pub fn id(&self) -> String {
        let parts = self.alerts.iter().map(|it| {
            let told = it.told.get(&self.receiver);
            format!("{:?} {:?} {:?} {told:?}", it.subject, it.since, it.ended)
        });
        let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        let hash = (parts.flat_map(String::into_bytes)).fold(0xcbf2_9ce4_8422_2325, step);
        format!("{hash:016x}")
    }

    /// That of its most urgent alert.
    pub fn status(&self) -> Status {
        let all = self.alerts.iter().map(|it| Status::of(it));
        all.min().unwrap_or(Status::Notice)
    }

    /// One line about an alert.
    pub fn headline(&self, alert: &Alert) -> String {
        let lasted = span(alert.ended.unwrap_or(self.at).since(alert.since));
        let Alert {
            summary, detail, ..
        } = alert;
        let line = match Status::of(alert) {
            Status::Open if detail.is_empty() => format!("{summary} (for {lasted})"),
            Status::Open => format!("{summary} (for {lasted}, {detail})"),
            Status::Resolved => format!("resolved after {lasted}: {summary}"),
            Status::Notice => summary.clone(),
        };
        match self.swarm.as_str() {
            "" => plain(&line),
            swarm => plain(&format!("{swarm}: {line}")),
        }
    }

    /// What to do about an alert; empty unless it is open.
    pub fn advice(alert: &Alert) -> String {
        plain(if alert.ended.is_none() {
            &alert.advice
        } else {
            ""
        })
    }

    /// The alerts, open ones first.
    fn ordered(&self) -> Vec<&Alert> {
        let mut all: Vec<&Alert> = self.alerts.iter().map(|it| &**it).collect();
        all.sort_by_key(|it| Status::of(it));
        all
    }

    /// One line about all.
    pub fn title(&self) -> String {
        let first = self.ordered().first().map(|it| self.headline(it));
        match self.alerts.len() + self.uncounted {
            0 | 1 => first.unwrap_or_default(),
            all => format!("{}, and {} more", first.unwrap_or_default(), all - 1),
        }
    }

    pub fn text(&self) -> String {
        let (mut lines, mut length, mut more) = (Vec::new(), 0, self.uncounted);
        for alert in self.ordered() {
            let own = [self.headline(alert), Self::advice(alert)].join("\n");
            length += own.len() + 1;
            match length > MAX_TEXT && !lines.is_empty() {
                true => more += 1,
                false => lines.push(own.trim_end().to_owned()),
            }
        }
        lines.extend((more > 0).then(|| format!("And {more} more: wsw alert ls")));
        lines.join("\n")
    }
}

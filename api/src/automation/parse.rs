//! Conversion of a service's labels to its `Automation`.

use super::{Automation, ScaleRule, Schedule, Target, dependency};
use crate::error::{Error, Result};
use crate::labels::{
    self, AFTER, CRON, CRON_OVERLAP, CRON_ZONE, Group, Labels, REBALANCE, SCALE_MAX, SCALE_MIN,
    SCALE_TARGET,
};

/// Maximum load per replica, in requests or requests per second.
const MAX_TARGET: u32 = 1_000_000;
/// Maximum percentage of CPU: one hundred CPUs, since a task without a limit is measured by one CPU.
const MAX_PERCENT: u32 = 10_000;

impl Automation {
    pub const NONE: Self = Self {
        scale: None,
        schedule: None,
        after: Vec::new(),
        rebalance: false,
    };

    /// Reads labels that were accepted once. Earlier versions accepted any value: with an error, the
    /// service has no automation.
    pub fn of_stored(labels: &Labels) -> Self {
        Self::parse(labels).unwrap_or(Self::NONE)
    }

    /// Parses the labels of a service; an error names the label.
    pub fn parse(labels: &Labels) -> Result<Self> {
        labels::check(labels, Group::Automation)?;
        Ok(Self {
            scale: scale(labels)?,
            schedule: schedule(labels)?,
            after: match labels.get(AFTER) {
                Some(value) => dependency::parse(value)?,
                None => Vec::new(),
            },
            rebalance: labels::is_on(labels, REBALANCE),
        })
    }
}

fn scale(labels: &Labels) -> Result<Option<ScaleRule>> {
    let Some(target) = labels::read(labels, SCALE_TARGET, target)? else {
        return without(labels, SCALE_TARGET, "inflight=20", [SCALE_MIN, SCALE_MAX]);
    };
    let min = labels::number(labels, SCALE_MIN).unwrap_or(1);
    match labels::number(labels, SCALE_MAX) {
        None => Err(needs(SCALE_TARGET, SCALE_MAX, "10")),
        Some(max) if min <= max => Ok(Some(ScaleRule { min, max, target })),
        Some(max) => Err(labels::refused(
            SCALE_MIN,
            format!("{min} is more than {SCALE_MAX}, which is {max}"),
        )),
    }
}

fn target(value: &str) -> Option<Target> {
    let number = |text: &str, high: u32| {
        (text.parse::<u32>().ok()).filter(|number| (1..=high).contains(number))
    };
    match value.split_once('=') {
        Some(("inflight", text)) => number(text, MAX_TARGET).map(Target::InFlight),
        Some(("rate", text)) => number(text, MAX_TARGET).map(Target::Rate),
        Some(("cpu", text)) => (text.strip_suffix('%'))
            .and_then(|text| number(text, MAX_PERCENT))
            .map(Target::Cpu),
        _ => None,
    }
}

fn schedule(labels: &Labels) -> Result<Option<Schedule>> {
    let Some(cron) = labels.get(CRON) else {
        return without(labels, CRON, "0 3 * * *", [CRON_ZONE, CRON_OVERLAP]);
    };
    let mut schedule = Schedule::parse(cron, labels.get(CRON_ZONE).map(String::as_str))?;
    schedule.overlap = labels::is_on(labels, CRON_OVERLAP);
    Ok(Some(schedule))
}

/// Refuses the labels that depend on a missing one.
fn without<T>(
    labels: &Labels,
    missing: &str,
    example: &str,
    others: [&str; 2],
) -> Result<Option<T>> {
    let given = others.into_iter().find(|name| labels.contains_key(*name));
    given.map_or(Ok(None), |name| Err(needs(name, missing, example)))
}

fn needs(name: &str, other: &str, example: &str) -> Error {
    labels::refused(
        name,
        format!("needs the label {other}, too, such as {other}={example}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::automation::Condition;

    fn parse(labels: &[(&str, &str)]) -> Result<Automation> {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Automation::parse(&labels.iter().map(owned).collect())
    }

    #[test]
    fn parses_all_labels_and_ignores_others() {
        let none = parse(&[("wsw.other", "x"), ("com.example", "y")]).unwrap();
        assert_eq!(none, Automation::NONE);
        let all = parse(&[
            (SCALE_MIN, "0"),
            (SCALE_MAX, "10"),
            (SCALE_TARGET, "inflight=20"),
            (CRON, "@daily"),
            (CRON_ZONE, "Europe/Berlin"),
            (CRON_OVERLAP, "true"),
            (AFTER, "migrate:completed"),
            (REBALANCE, "true"),
        ])
        .unwrap();
        let rule = ScaleRule {
            min: 0,
            max: 10,
            target: Target::InFlight(20),
        };
        assert_eq!(all.scale, Some(rule));
        assert!(all.rebalance && all.schedule.unwrap().overlap);
        assert_eq!(all.after[0].condition, Condition::Completed);
    }

    #[test]
    fn parses_each_target_with_one_replica_at_least() {
        for (text, target) in [
            ("inflight=1", Target::InFlight(1)),
            ("rate=100", Target::Rate(100)),
            ("cpu=70%", Target::Cpu(70)),
        ] {
            let labels = [(SCALE_TARGET, text), (SCALE_MAX, "3")];
            let rule = parse(&labels).unwrap().scale.unwrap();
            assert_eq!((rule.target, rule.min), (target, 1));
        }
    }

    #[test]
    fn errors_name_the_label_and_valid_values() {
        let rule = [(SCALE_TARGET, "rate=5"), (SCALE_MAX, "3")];
        for (name, value, wanted) in [
            (SCALE_MIN, "-1", "0 to 1000000"),
            (SCALE_MIN, "4", "4 is more than wsw.scale.max, which is 3"),
            (SCALE_MIN, "1000001", "0 to 1000000"),
            (SCALE_MAX, "0", "1 to 1000000"),
            (SCALE_MAX, "99999999999", "1 to 1000000"),
            (SCALE_MAX, "", "1 to 1000000"),
            (SCALE_TARGET, "inflight", "inflight=20"),
            (SCALE_TARGET, "inflight=0", "inflight=20"),
            (SCALE_TARGET, "rate=-5", "rate=100"),
            (SCALE_TARGET, "cpu=70", "cpu=70%"),
            (SCALE_TARGET, "cpu=0%", "cpu=70%"),
            (SCALE_TARGET, "memory=70%", "cpu=70%"),
            (CRON, "60 * * * *", "minute"),
            (CRON_ZONE, "UTC", "needs the label wsw.cron, too"),
            (CRON_OVERLAP, "true", "needs the label wsw.cron, too"),
            (AFTER, "", "names of services"),
            (REBALANCE, "yes", "true or false"),
        ] {
            let labels: Vec<_> = (rule.into_iter()).chain([(name, value)]).collect();
            let error = parse(&labels).unwrap_err().message;
            assert!(
                error.contains(name) && error.contains(wanted),
                "{name}={value}: {error}"
            );
        }
    }

    #[test]
    fn bounds_and_targets_need_each_other() {
        for (name, value, missing) in [
            (SCALE_MIN, "1", SCALE_TARGET),
            (SCALE_MAX, "1", SCALE_TARGET),
            (SCALE_TARGET, "rate=5", SCALE_MAX),
        ] {
            let error = parse(&[(name, value)]).unwrap_err().message;
            assert!(error.contains(&format!("needs the label {missing}")));
        }
    }
}

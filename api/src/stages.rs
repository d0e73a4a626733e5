//! The labels `wsw.update.*`: the stages of an update, their hold, and the share of errors that it may add.
//!
//! Invariant: earlier versions stored any value, and one that is not valid counts as unset.

use crate::error::Result;
use crate::labels::{self, Labels, UPDATE_HOLD, UPDATE_MAX_ERRORS, UPDATE_STAGES};
use crate::object::Service;
use crate::time::{MINUTE, Nanos};
use crate::values;
use std::fmt;

const MAX_STAGES: usize = 32;
const DEFAULT_HOLD: Nanos = MINUTE;
const DEFAULT_MAX_ERRORS: f64 = 0.01;

/// The slots that have the new version at the end of a stage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Extent {
    Slots(u32),
    Percent(u32),
    /// Those on the nodes that satisfy this constraint, and those of the stages before.
    Nodes(String),
}

impl fmt::Display for Extent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Slots(count) => write!(f, "{count}"),
            Self::Percent(share) => write!(f, "{share}%"),
            Self::Nodes(constraint) => f.write_str(constraint),
        }
    }
}

/// The stages that come before the last one, which has all slots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stages {
    pub extents: Vec<Extent>,
    /// None if only a user ends it.
    pub hold: Option<Nanos>,
}

impl Stages {
    pub fn parse(labels: &Labels) -> Result<Option<Self>> {
        let hold = labels::read(labels, UPDATE_HOLD, |text| match text {
            "manual" => Some(None),
            _ => values::duration(text).map(Some),
        })?;
        match labels::read(labels, UPDATE_STAGES, extents)? {
            None if hold.is_some() => Err(labels::refused(
                UPDATE_HOLD,
                format!("needs the label {UPDATE_STAGES}, too, such as {UPDATE_STAGES}=1"),
            )),
            extents => Ok(extents.map(|extents| Self {
                extents,
                hold: hold.unwrap_or(Some(DEFAULT_HOLD)),
            })),
        }
    }

    pub fn of_stored(labels: &Labels) -> Option<Self> {
        Self::parse(labels).ok().flatten()
    }
}

impl Service {
    /// True while its spec has not passed all its stages, so the previous one is still in force.
    pub fn is_staged(&self) -> bool {
        let progress = self.update_status.as_ref().and_then(|it| it.progress);
        self.stage().is_some()
            && progress.is_some_and(|it| !it.is_late)
            && Stages::of_stored(&self.spec.annotations.labels).is_some()
    }
}

fn extents(text: &str) -> Option<Vec<Extent>> {
    let number = |text: &str, most| text.parse().ok().filter(|it| (1..=most).contains(it));
    let extent = |text: &str| match text.strip_suffix('%') {
        _ if text.contains('=') => Some(Extent::Nodes(text.to_owned())),
        Some(share) => number(share.trim_end(), 100).map(Extent::Percent),
        None => number(text, u32::MAX).map(Extent::Slots),
    };
    let all: Vec<Extent> = (text.split(',').map(str::trim).map(extent)).collect::<Option<_>>()?;
    let grows = |pair: &[Extent]| match pair {
        [Extent::Slots(one), Extent::Slots(next)]
        | [Extent::Percent(one), Extent::Percent(next)] => one < next,
        _ => true,
    };
    (all.len() <= MAX_STAGES && all.windows(2).all(grows)).then_some(all)
}

/// Returns the share of requests by which the new version's errors may exceed those of the old one; none if
/// they are not judged.
pub fn max_errors(labels: &Labels) -> Result<Option<f64>> {
    let given = labels::read(labels, UPDATE_MAX_ERRORS, |text| {
        if text == "off" {
            return Some(None);
        }
        let percent: f64 = text.strip_suffix('%')?.trim_end().parse().ok()?;
        (0.0..100.0)
            .contains(&percent)
            .then_some(Some(percent / 100.0))
    })?;
    Ok(given.unwrap_or(Some(DEFAULT_MAX_ERRORS)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn one(name: &str, value: &str) -> Labels {
        [(name.to_owned(), value.to_owned())].into()
    }

    #[test]
    fn invalid_values_name_their_label() {
        for text in ["", "0", "1,", "101%", "50%, 10%", "2, 2", "ring", "1.5"] {
            let error = Stages::parse(&one(UPDATE_STAGES, text)).unwrap_err();
            assert!(error.message.contains(UPDATE_STAGES), "{text}");
        }
        let error = Stages::parse(&one(UPDATE_HOLD, "5m")).unwrap_err();
        assert!(error.message.contains("needs the label"));
        for text in ["1", "0.01", "100%", "-1%", "NaN%", "false"] {
            assert!(max_errors(&one(UPDATE_MAX_ERRORS, text)).is_err(), "{text}");
        }
        assert_eq!(max_errors(&one(UPDATE_MAX_ERRORS, "2.5%")), Ok(Some(0.025)));
        assert_eq!(max_errors(&one(UPDATE_MAX_ERRORS, "off")), Ok(None));
    }

    proptest! {
        #[test]
        fn accepted_stages_survive_their_text(text in "([0-9]{1,3}%?|a\\.b==[a-z]|\\PC{0,3})(, ?[0-9]{1,3}%?){0,3}") {
            if let Some(parsed) = extents(&text) {
                let shown = Vec::from_iter(parsed.iter().map(Extent::to_string)).join(",");
                prop_assert_eq!(extents(&shown), Some(parsed));
            }
        }
    }
}

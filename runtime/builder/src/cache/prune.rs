//! The choice of records to show or remove, with BuildKit's filters and limits. Pure.

use super::Record;
use regex::{Regex, RegexBuilder};
use wsw_api::Time;

/// Size of a compiled pattern.
const MAX_PATTERN: usize = 1 << 20;

/// Records to remove. A size of zero is not set.
#[derive(Debug, Clone, Default)]
pub struct Prune {
    /// Also those that images share.
    pub all: bool,
    /// Only those that were last used before this time.
    pub before: Option<Time>,
    pub selection: Selection,
    /// Size of the cache that may always stay.
    pub reserved: u64,
    /// Size to which the cache is reduced.
    pub max_used: u64,
    /// Free space of the disk at which nothing more is removed.
    pub min_free: u64,
}

impl Prune {
    /// Returns the records to remove. The first ones are kept, as far as they fit.
    pub(super) fn surplus(&self, mut records: Vec<Record>, free: u64) -> Vec<Record> {
        let total: u64 = records.iter().map(|record| record.bytes).sum();
        let for_disk = total.saturating_add(free).saturating_sub(self.min_free);
        let limits = [
            (self.max_used > 0).then_some(self.max_used),
            (self.min_free > 0).then_some(for_disk),
        ];
        let limit = limits
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(0)
            .max(self.reserved);
        let mut kept = 0;
        records.retain(|record| {
            let stays = record.in_use
                || self.before.is_some_and(|before| record.last_used >= before)
                || (record.is_shared && !self.all)
                || !self.selection.has(record)
                || (limit > 0 && kept + record.bytes <= limit);
            kept += if stays { record.bytes } else { 0 };
            !stays
        });
        records
    }
}

/// Filters such as `type==regular,description~=apt`. A record must meet all conditions of one filter.
#[derive(Debug, Clone, Default)]
pub struct Selection(Vec<Vec<Condition>>);

#[derive(Debug, Clone)]
struct Condition {
    field: String,
    pattern: Regex,
    matches: bool,
}

impl Selection {
    /// Parses filters. Clients send an empty one when the user gives none.
    pub fn parse(filters: &[String]) -> Result<Self, String> {
        let filters = filters.iter().filter(|filter| !filter.is_empty());
        let filters = filters.map(|filter| filter.split(',').map(Condition::parse).collect());
        filters.collect::<Result<_, _>>().map(Self)
    }

    pub fn is_all(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has(&self, record: &Record) -> bool {
        let is_met = |it: &Condition| {
            value(record, &it.field).is_some_and(|value| it.pattern.is_match(value) == it.matches)
        };
        self.is_all() || self.0.iter().any(|all| all.iter().all(is_met))
    }
}

impl Condition {
    fn parse(text: &str) -> Result<Self, String> {
        let (field, rest) = text.split_at(text.find(['=', '!', '~']).unwrap_or(text.len()));
        if value(&Record::default(), field).is_none() {
            return Err(format!(
                "invalid filter {text:?}: the build cache has no field {field:?}"
            ));
        }
        let exactly = |value: &str| format!("^{}$", regex::escape(value.trim_matches('"')));
        let (pattern, matches) = match rest.split_at_checked(2) {
            None if rest.is_empty() => (exactly("true"), true),
            Some(("==", value)) => (exactly(value), true),
            Some(("!=", value)) => (exactly(value), false),
            Some(("~=", value)) => (value.trim_matches('"').to_owned(), true),
            _ => return Err(format!("invalid filter {text:?}: use ==, != or ~=")),
        };
        let pattern = RegexBuilder::new(&pattern).size_limit(MAX_PATTERN).build();
        Ok(Self {
            field: field.to_owned(),
            pattern: pattern.map_err(|error| format!("invalid filter {text:?}: {error}"))?,
            matches,
        })
    }
}

fn value<'a>(record: &'a Record, field: &str) -> Option<&'a str> {
    let switch = |is_on| if is_on { "true" } else { "false" };
    Some(match field {
        "id" => &record.key,
        "description" => &record.description,
        "type" => record.kind(),
        "parent" | "parents" => "",
        "inuse" => switch(record.in_use),
        "mutable" => switch(record.is_mount),
        "immutable" => switch(!record.is_mount),
        "shared" => switch(record.is_shared),
        "private" => switch(!record.is_shared),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn removed(prune: &Prune) -> String {
        let record = |key: &str| Record {
            key: key.into(),
            description: format!("RUN {key}"),
            bytes: 10,
            is_mount: key == "c",
            ..Record::default()
        };
        let gone = prune.surplus(["a", "b", "c"].map(record).into(), 100);
        gone.into_iter().map(|record| record.key).collect()
    }

    #[test]
    fn filters_choose_records() {
        for (filter, expected) in [
            ("", "abc"),
            ("type==exec.cachemount", "c"),
            ("immutable,id!=a", "b"),
            ("description~=\"N [ab]\"", "ab"),
            ("shared==true", ""),
        ] {
            let selection = Selection::parse(&[filter.into()]).unwrap();
            assert_eq!(
                removed(&Prune {
                    selection,
                    ..Prune::default()
                }),
                expected,
                "{filter}"
            );
        }
        for wrong in ["size==1", "id=a", "id~=(", "id==a,"] {
            assert!(Selection::parse(&[wrong.into()]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn sizes_limit_the_removal() {
        for (reserved, max_used, min_free, expected) in [
            (10, 0, 0, "bc"),
            (10, 20, 0, "c"),
            (0, 0, 100, ""),
            (0, 0, 105, "c"),
            (0, 10, 50, "bc"),
            (20, 0, 500, "c"),
        ] {
            assert_eq!(
                removed(&Prune {
                    reserved,
                    max_used,
                    min_free,
                    ..Prune::default()
                }),
                expected
            );
        }
    }

    proptest! {
        #[test]
        fn any_filter_is_read_or_refused(filter in "(id|type|[=!~,\"(]|.){0,8}") {
            if let Ok(selection) = Selection::parse(&[filter]) {
                selection.has(&Record::default());
            }
        }
    }
}

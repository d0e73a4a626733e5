//! Dependencies between services: the label `wsw.after`.

use crate::error::{Error, Result};
use crate::labels::AFTER;
use std::collections::BTreeMap;
use std::fmt;

/// Maximum dependencies of one service: each is looked up whenever its tasks are planned.
pub const MAX_DEPENDENCIES: usize = 64;

/// Label with the name of a service's stack.
pub const STACK: &str = "com.docker.stack.namespace";

/// State that a dependency must have before tasks start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Condition {
    /// A task runs and its health check, if it has one, has succeeded.
    #[default]
    Healthy,
    /// A task has started.
    Started,
    /// The job has completed.
    Completed,
}

/// One service of the label `wsw.after`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dependency {
    /// Name as written; `names` has those of services.
    pub service: String,
    pub condition: Condition,
}

impl Dependency {
    /// Names that the service may have, the likelier one first. `labels` are those of the service
    /// that depends on it: within a stack, `db` is the service `STACK_db`.
    pub fn names(&self, labels: &BTreeMap<String, String>) -> Vec<String> {
        let in_stack = labels
            .get(STACK)
            .map(|stack| format!("{stack}_{}", self.service));
        in_stack.into_iter().chain([self.service.clone()]).collect()
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Healthy => "healthy",
            Self::Started => "started",
            Self::Completed => "completed",
        })
    }
}

/// Parses `db, migrate:completed, cache:started`.
pub(super) fn parse(value: &str) -> Result<Vec<Dependency>> {
    let mut all: Vec<Dependency> = Vec::new();
    for item in value.split(',') {
        let dependency = one(item.trim())?;
        if all.iter().any(|other| other.service == dependency.service) {
            return Err(invalid(format!(
                "service {} is listed twice",
                dependency.service
            )));
        }
        all.push(dependency);
    }
    if all.len() > MAX_DEPENDENCIES {
        return Err(invalid(format!(
            "{} services are too many; use at most {MAX_DEPENDENCIES}",
            all.len()
        )));
    }
    Ok(all)
}

fn one(item: &str) -> Result<Dependency> {
    let (service, condition) = item.split_once(':').unwrap_or((item, "healthy"));
    let is_name = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
    if service.is_empty() || !service.bytes().all(is_name) {
        return Err(invalid(format!(
            "{item:?} is not valid; use names of services such as db, migrate:completed"
        )));
    }
    let condition = match condition {
        "healthy" => Condition::Healthy,
        "started" => Condition::Started,
        "completed" => Condition::Completed,
        _ => {
            return Err(invalid(format!(
                "{condition:?} is not a condition; use healthy, started or completed"
            )));
        }
    };
    Ok(Dependency {
        service: service.to_owned(),
        condition,
    })
}

fn invalid(why: String) -> Error {
    Error::invalid(format!("label {AFTER}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_names_and_conditions() {
        let all = parse("db, migrate:completed,cache:started").unwrap();
        let all: Vec<String> = (all.iter())
            .map(|one| format!("{} {}", one.service, one.condition))
            .collect();
        assert_eq!(all, ["db healthy", "migrate completed", "cache started"]);
    }

    #[test]
    fn finds_services_of_the_same_stack_first() {
        let db = &parse("db").unwrap()[0];
        let labels = BTreeMap::from([(STACK.to_owned(), "shop".to_owned())]);
        assert_eq!(db.names(&labels), ["shop_db", "db"]);
        assert_eq!(db.names(&BTreeMap::new()), ["db"]);
    }

    #[test]
    fn refuses_bad_lists() {
        let many: Vec<String> = (0..=MAX_DEPENDENCIES).map(|n| format!("s{n}")).collect();
        for (value, wanted) in [
            ("", "names of services"),
            ("db,,cache", "names of services"),
            ("my db", "names of services"),
            ("db:ready", "healthy, started or completed"),
            ("db:", "healthy, started or completed"),
            ("db, db:started", "service db is listed twice"),
            (&many.join(","), "at most 64"),
        ] {
            let error = parse(value).unwrap_err().message;
            assert!(
                error.contains(AFTER) && error.contains(wanted),
                "{value}: {error}"
            );
        }
    }
}

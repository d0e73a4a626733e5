//! Options of one router, balancer or middleware.
//!
//! Invariant: an option that nobody takes is an error, because it may restrict access.

use crate::gateway::settings::list;
use std::collections::BTreeMap;

pub(super) type Result<T> = std::result::Result<T, String>;

/// Values by the rest of their labels, in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Options<'a>(pub BTreeMap<String, &'a str>);

impl<'a> Options<'a> {
    pub(super) fn take(&mut self, name: &str) -> Option<&'a str> {
        self.0.remove(name)
    }

    pub(super) fn require(&mut self, name: &str) -> Result<&'a str> {
        (self.take(name)).ok_or_else(|| format!("the option {name} is missing"))
    }

    pub(super) fn list(&mut self, name: &str) -> Vec<String> {
        list(self.take(name).unwrap_or_default())
    }

    pub(super) fn parse<T: std::str::FromStr>(&mut self, name: &str) -> Result<Option<T>> {
        let read = |text: &str| {
            let value = text.to_ascii_lowercase().parse();
            value.map_err(|_| format!("{name}: {text:?} is not valid"))
        };
        self.take(name).map(read).transpose()
    }

    pub(super) fn is_on(&mut self, name: &str) -> Result<bool> {
        Ok(self.parse(name)? == Some(true))
    }

    /// Takes the option of this name, as the one with an empty name, and those below it.
    pub(super) fn below(&mut self, name: &str) -> Self {
        let mut inner = BTreeMap::new();
        self.0.retain(|own, value| {
            let rest = own.strip_prefix(name);
            let rest = rest.and_then(|it| it.strip_prefix('.').or(it.is_empty().then_some(it)));
            inner.extend(rest.map(|rest| (rest.to_owned(), *value)));
            rest.is_none()
        });
        Self(inner)
    }

    pub(super) fn finish(self) -> Result<()> {
        match self.0.into_keys().next() {
            Some(name) => Err(format!("the option {name} is not supported")),
            None => Ok(()),
        }
    }
}

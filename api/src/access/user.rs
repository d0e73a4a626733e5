//! Users and their roles.

use super::Login;
use crate::error::{Error, Result};
use crate::id::UserId;
use crate::time::Time;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Users of a swarm: a login compares its token with each.
pub const MAX_USERS: usize = 10_000;
const MAX_NAME: usize = 64;
const MAX_STACKS: usize = 1_000;

/// What a user may do in its stacks. Each role includes those before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Reads objects, events and logs, without variables and configs.
    #[default]
    View,
    /// Scales, restarts, rolls back, and enters tasks.
    Operate,
    /// Builds and releases, and changes secrets and volumes.
    Deploy,
    /// Everything, in the whole swarm.
    Admin,
}

impl Role {
    pub const ALL: [Self; 4] = [Self::View, Self::Operate, Self::Deploy, Self::Admin];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::View => "view",
            Self::Operate => "operate",
            Self::Deploy => "deploy",
            Self::Admin => "admin",
        }
    }

    pub fn parse(text: &str) -> Result<Self> {
        let found = Self::ALL.into_iter().find(|role| role.as_str() == text);
        found.ok_or_else(|| Error::invalid("--role: use view, operate, deploy or admin"))
    }
}

/// A person or a program.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// Its certificates name this id, so a new one ends them all.
    pub id: UserId,
    pub name: String,
    pub role: Role,
    /// Empty for an administrator.
    pub stacks: BTreeSet<String>,
    /// By the wall clock, like the next.
    pub created_at: Time,
    pub expires_at: Option<Time>,
    /// Set for a user that gets certificates for its ID tokens.
    pub login: Option<Login>,
}

impl User {
    /// Beginning of the names of the users that deploy sources. No other name has a colon.
    pub const SOURCE: &str = "source:";

    pub fn is_source(&self) -> bool {
        self.name.starts_with(Self::SOURCE)
    }

    pub fn is_admin(&self) -> bool {
        self.role == Role::Admin
    }

    /// True if the user's role counts for an object of this stack, or of none.
    pub fn has_stack(&self, stack: Option<&str>) -> bool {
        self.is_admin() || stack.is_some_and(|stack| self.stacks.contains(stack))
    }

    pub fn has_expired(&self, now: Time) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }

    /// Refuses an action that needs a higher role.
    pub fn require(&self, role: Role, action: &str) -> Result<()> {
        if self.role >= role {
            return Ok(());
        }
        Err(Error::forbidden(format!(
            "{action} needs the role {}, and user {} has the role {}",
            role.as_str(),
            self.name,
            self.role.as_str()
        )))
    }

    /// Refuses an action in a stack that is not the user's. The error does not say whether that exists.
    pub fn require_stack(&self, stack: &str) -> Result<()> {
        let refusal = || format!("user {} has no role in stack {stack}", self.name);
        (self.has_stack(Some(stack)).then_some(())).ok_or_else(|| Error::forbidden(refusal()))
    }

    /// Checks what does not depend on the state.
    pub fn check(&self) -> Result<()> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-@".contains(c);
        let begins_well = self.name.starts_with(|c: char| c.is_ascii_alphanumeric());
        if !begins_well || self.name.len() > MAX_NAME || !self.name.chars().all(is_allowed) {
            return Err(Error::invalid(format!(
                "name: use at most {MAX_NAME} letters, digits and _.-@, and begin with a letter or digit"
            )));
        }
        match (self.is_admin(), self.stacks.len()) {
            (true, 1..) => Err(Error::invalid(
                "--stack: the role admin is for the whole swarm",
            )),
            (false, 0) => Err(Error::invalid("--stack: name the stacks of this role")),
            (_, count) if count > MAX_STACKS => Err(Error::invalid(format!(
                "--stack: a user has at most {MAX_STACKS} stacks"
            ))),
            _ => self.login.as_ref().map_or(Ok(()), Login::check),
        }
    }
}

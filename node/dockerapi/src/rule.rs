//! What each route asks of a user, and its name in the audit log. The table of routes has one rule in each row.

use crate::resolve;
use wsw_api::access::{Kind, Name, Role, stack_of};
use wsw_api::payload::PayloadKind;
use wsw_api::spec::Annotations;
use wsw_api::{Task, exec};
use wsw_planner::Store;

#[derive(Debug, Clone, Copy)]
pub struct Rule {
    /// The lowest role; none for a route that needs no certificate.
    pub role: Option<Role>,
    pub scope: Scope,
    /// Set for a route whose requests are in the audit log. Refusals always are.
    pub action: Option<&'static str>,
}

/// Returns the kind of object of a route that `inspect` tries for every name, and that not every role may use.
/// Clients stop at a refusal, so for the other roles these find nothing.
pub fn searched_kind(pattern: &str) -> Option<&'static str> {
    match pattern {
        "/images/{*}/json" => Some("image"),
        "/plugins/{*}/json" => Some("plugin"),
        _ => None,
    }
}

/// The way to the stack of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// It concerns no stack.
    Swarm,
    /// The answer is made of the user's part of the state.
    Filtered,
    /// The body names a new object, whose stack the planner checks.
    Body,
    // The path names one of these. Its handler looks for it in the user's part of the state.
    Service,
    Task,
    Network,
    Secret,
    Config,
    // The path names one of these, and the router checks it.
    Container,
    Exec,
    Stack,
    Host,
    Volume,
    Store,
    /// A volume or store that the request may create.
    AnyVolume,
    AnyStore,
    /// An image that one of the user's stacks may run.
    Image,
    OwnImage,
}

/// The object that a request names.
#[derive(Debug, Clone, Default)]
pub struct Object {
    pub name: String,
    pub stack: Option<String>,
}

impl From<&Annotations> for Object {
    fn from(annotations: &Annotations) -> Self {
        Self {
            name: annotations.name.clone(),
            stack: stack_of(&annotations.labels).map(str::to_owned),
        }
    }
}

impl Scope {
    /// Returns the task that a name stands for.
    pub fn task(self, store: &Store, text: &str) -> Option<std::sync::Arc<Task>> {
        match self {
            Self::Task => resolve::task(store, text).ok(),
            Self::Container => resolve::container(store, text),
            Self::Exec => store.task(&exec::task_of(text)?).cloned(),
            _ => None,
        }
    }

    /// Returns the name of a volume, store or image.
    pub fn recorded(self, text: &str) -> Option<Name> {
        match self {
            Self::Volume | Self::AnyVolume => Some(Name::new(Kind::Volume, text)),
            Self::Store | Self::AnyStore => Some(Name::new(Kind::Store, text)),
            Self::Image | Self::OwnImage => Some(Name::of_image(text)),
            _ => None,
        }
    }

    /// Finds the object of a request in the whole state.
    pub fn locate(self, store: &Store, text: &str) -> Option<Object> {
        let payload =
            |kind| Some((&resolve::payload(store, kind, text).ok()?.spec.annotations).into());
        let named = |stack: &str| Object {
            name: text.to_owned(),
            stack: Some(stack.to_owned()),
        };
        match self {
            Self::Swarm | Self::Filtered | Self::Body | Self::Host => None,
            Self::Service => Some((&resolve::service(store, text).ok()?.spec.annotations).into()),
            Self::Network => Some((&resolve::network(store, text).ok()?.spec.annotations).into()),
            Self::Secret => payload(PayloadKind::Secret),
            Self::Config => payload(PayloadKind::Config),
            Self::Stack => Some(named(text)),
            Self::Task | Self::Container | Self::Exec => {
                let task = self.task(store, text)?;
                let service = store.service(&task.service)?;
                Some(Object {
                    name: task.name(service.name()),
                    ..(&service.spec.annotations).into()
                })
            }
            Self::Volume
            | Self::Store
            | Self::AnyVolume
            | Self::AnyStore
            | Self::Image
            | Self::OwnImage => store.owner(&self.recorded(text)?).map(named),
        }
    }
}

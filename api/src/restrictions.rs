//! Settings that restrict a task, in a place where nothing would apply them.
//!
//! Invariant: only a new setting is refused, and only by the API. Versions up to 0.4.0 stored such settings, and
//! their tasks still start.

use crate::error::{Error, Result};
use crate::image::Image;
use crate::labels::{
    self, ALLOW_OUTBOUND, BLOBSTORE, Group, KEYVALUE, LOOPBACK, Labels, MAX_INSTANCES, QUEUE,
    REQUEST_TIMEOUT, RUNTIME, SQLITE,
};
use crate::shim::{Kind, RUNTIME_NAME, canonical_runtime};
use crate::spec::{Platform, TaskSpec};
use crate::standalone::{NetworkMode, ResourceUpdate, Settings};

const WASM_PREFIX: &str = "wsw.wasm.";
/// Labels of guests that only give them something. Without an effect they leave nothing open.
const GRANTS: [&str; 4] = [LOOPBACK, KEYVALUE, SQLITE, BLOBSTORE];
/// Limits of the requests that the shim hands to an HTTP component.
const OF_REQUESTS: [&str; 3] = [MAX_INSTANCES, QUEUE, REQUEST_TIMEOUT];

/// What a task runs, as far as that is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    Container,
    Guest(Option<Kind>),
    Unknown,
}

impl Program {
    pub fn of_image(image: &Image) -> Self {
        match image.wasm_kind {
            Some(kind) => Self::Guest(Some(kind)),
            None if image.is_linux() => Self::Container,
            None => Self::Unknown,
        }
    }

    pub fn of_platforms(platforms: &[Platform]) -> Self {
        // Attestations have the platform `unknown`.
        let mut known = platforms.iter().filter(|it| it.os != "unknown");
        match known.next().map(Platform::is_wasm) {
            Some(true) if known.all(Platform::is_wasm) => Self::Guest(None),
            Some(false) if !known.any(Platform::is_wasm) => Self::Container,
            _ => Self::Unknown,
        }
    }

    /// Goes by the spec alone. No node runs a container with the runtime for WebAssembly.
    pub fn of_spec(task: &TaskSpec) -> Self {
        let runtime = task.container.labels.get(RUNTIME);
        match runtime.is_some_and(|name| canonical_runtime(name) == RUNTIME_NAME) {
            true => Self::Guest(None),
            false => Self::of_platforms(&task.placement.platforms),
        }
    }

    /// Returns none if that is not known.
    fn meets(self, need: Need) -> Option<bool> {
        match (self, need) {
            (Self::Unknown, _) | (Self::Guest(None), Need::HttpComponent) => None,
            (Self::Container, need) => Some(need == Need::Container),
            (Self::Guest(kind), Need::HttpComponent) => Some(kind == Some(Kind::Http)),
            (Self::Guest(_), need) => Some(need == Need::Guest),
        }
    }
}

/// The programs that obey a restriction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    Container,
    Guest,
    HttpComponent,
}

#[derive(PartialEq, Eq)]
struct Restriction {
    /// As messages name it.
    field: String,
    value: String,
    need: Need,
}

fn of_task(task: &TaskSpec) -> Vec<Restriction> {
    let mut all = Vec::new();
    let mut add = |field, value, need| all.push(Restriction { field, value, need });
    for (name, value) in &task.container.labels {
        if OF_REQUESTS.contains(&name.as_str()) {
            add(format!("label {name}"), value.clone(), Need::HttpComponent);
        } else if name.starts_with(WASM_PREFIX) && !GRANTS.contains(&name.as_str()) {
            add(format!("label {name}"), value.clone(), Need::Guest);
        }
    }
    let swap = task.resources.swap;
    if let Some(bytes) = swap.bytes.filter(|bytes| *bytes >= 0) {
        add(
            "Resources.SwapBytes".into(),
            bytes.to_string(),
            Need::Container,
        );
    }
    if let Some(percent) = swap.swappiness {
        add(
            "Resources.MemorySwappiness".into(),
            percent.to_string(),
            Need::Container,
        );
    }
    all
}

/// True if it matters what the task runs.
pub fn has_any(task: &TaskSpec) -> bool {
    !of_task(task).is_empty()
}

/// Refuses a restriction that the program would not obey. One that a `stored` spec has in vain gets a warning.
pub fn check(
    task: &TaskSpec,
    program: Program,
    stored: &[(&TaskSpec, Program)],
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for restriction in of_task(task) {
        let Restriction { field, need, .. } = &restriction;
        let why = match (program.meets(*need), need) {
            (Some(false), Need::Container) => {
                "it applies to Linux containers only; remove it".to_owned()
            }
            (Some(false), Need::Guest) => {
                "it applies to WebAssembly programs only; remove it".to_owned()
            }
            (Some(false), Need::HttpComponent) => {
                "it applies to HTTP components only; remove it".to_owned()
            }
            // A container would reach every address.
            (None, _) if field.ends_with(ALLOW_OUTBOUND) => format!(
                "it applies to WebAssembly programs only, and the image cannot be read; if it is one, add the label {RUNTIME}={RUNTIME_NAME}"
            ),
            _ => continue,
        };
        let was_in_vain = |(old, program): &(&TaskSpec, Program)| {
            program.meets(*need) != Some(true) && of_task(old).contains(&restriction)
        };
        if !stored.iter().any(was_in_vain) {
            // A mistake in a name or a value has a better message.
            labels::parse(&task.container.labels)?;
            return Err(Error::invalid(format!("{field}: {why}")));
        }
        warnings.push(format!("{field}: {why}"));
    }
    Ok(warnings)
}

/// Refuses the labels of containers on a service, except for those that it has already.
pub fn check_service_labels(labels: &Labels, current: Option<&Labels>) -> Result<()> {
    let is_misplaced = |(name, value): &(&String, &String)| {
        matches!(
            labels::group(name),
            Some(Group::Host | Group::Task | Group::Wasm)
        ) && current.and_then(|it| it.get(*name)) != Some(*value)
    };
    labels
        .iter()
        .find(is_misplaced)
        .map_or(Ok(()), |(name, _)| {
            let why = "set it on the containers (--container-label, labels), not on the service";
            Err(labels::refused(name, why))
        })
}

/// Checks a new standalone container.
pub fn check_standalone(settings: &Settings, program: Program) -> Result<()> {
    check(&settings.spec, program, &[])?;

    let host = &settings.host;
    // A guest has none of the kernel's files, which the usual lists name.
    let adds = |paths: &Option<Vec<String>>| {
        let mut paths = paths.iter().flatten();
        paths.any(|path| !path.starts_with("/proc/") && !path.starts_with("/sys/"))
    };
    let may_connect = settings.spec.container.labels.contains_key(ALLOW_OUTBOUND);
    let is_cut_off = settings.network == NetworkMode::None;
    let fields = [
        ("CpuShares", host.cpu_shares > 0),
        ("BlkioWeight", host.block_weight > 0),
        ("MemorySwap", host.memory_swap > 0),
        ("MemorySwappiness", host.memory_swappiness.is_some()),
        ("MaskedPaths", adds(&host.masked_paths)),
        ("ReadonlyPaths", adds(&host.read_only_paths)),
        (
            "NetworkMode none beside a list of outbound addresses",
            is_cut_off && may_connect,
        ),
    ];
    refuse_for_guest(&fields, program)
}

/// Checks the new limits of a standalone container.
pub fn check_update(update: &ResourceUpdate, program: Program) -> Result<()> {
    let fields = [
        ("CpuShares", update.cpu_shares > Some(0)),
        ("BlkioWeight", update.block_weight > Some(0)),
        ("MemorySwap", update.memory_swap > Some(0)),
    ];
    refuse_for_guest(&fields, program)
}

/// `fields` has names in `HostConfig`, each with true if it is set.
fn refuse_for_guest(fields: &[(&str, bool)], program: Program) -> Result<()> {
    match (fields.iter().find(|(_, is_set)| *is_set), program) {
        (Some((name, _)), Program::Guest(_)) => Err(Error::unimplemented(format!(
            "HostConfig.{name}: a WebAssembly program cannot have it; leave it out"
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::Program::{Container, Guest, Unknown};
    use super::*;
    use crate::labels::{CRON, GROUP, NETWORK_MODE};

    const SERVER: Program = Guest(Some(Kind::Http));
    const COMMAND: Program = Guest(Some(Kind::Command));

    fn task(name: &str, value: &str) -> TaskSpec {
        let mut task = TaskSpec::default();
        task.container.labels.insert(name.into(), value.into());
        task
    }

    #[test]
    fn a_restriction_needs_a_program_that_obeys_it() {
        let mut swap = TaskSpec::default();
        swap.resources.swap.bytes = Some(0);
        for (task, accepted) in [
            (task(ALLOW_OUTBOUND, ""), [false, true, true, false]),
            (task(GROUP, "own"), [false, true, true, true]),
            (task(REQUEST_TIMEOUT, "1s"), [false, true, false, true]),
            (task(LOOPBACK, "true"), [true; 4]),
            (swap, [true, false, false, true]),
        ] {
            let programs = [Container, SERVER, COMMAND, Unknown];
            assert_eq!(
                programs.map(|it| check(&task, it, &[]).is_ok()),
                accepted,
                "{task:?}"
            );
        }
    }

    #[test]
    fn a_stored_restriction_stays_with_a_warning() {
        let (old, changed) = (
            task(ALLOW_OUTBOUND, "a.test"),
            task(ALLOW_OUTBOUND, "b.test"),
        );
        let warnings = check(&old, Container, &[(&old, Container)]).unwrap();
        assert!(warnings[0].contains(ALLOW_OUTBOUND));
        assert!(check(&changed, Container, &[(&old, Container)]).is_err());
        // The guest has obeyed it, and its successor would not.
        assert!(check(&old, Container, &[(&old, SERVER)]).is_err());
    }

    #[test]
    fn a_service_gets_no_new_label_of_containers() {
        for name in [ALLOW_OUTBOUND, NETWORK_MODE] {
            let labels = task(name, "none").container.labels;
            assert!(
                check_service_labels(&labels, None)
                    .unwrap_err()
                    .message
                    .contains(name)
            );
            assert_eq!(check_service_labels(&labels, Some(&labels)), Ok(()));
        }
        assert_eq!(
            check_service_labels(&task(CRON, "@daily").container.labels, None),
            Ok(())
        );
    }

    #[test]
    fn a_standalone_guest_gets_no_limit_of_containers() {
        let mut settings = Settings::default();
        assert_eq!(check_standalone(&settings, COMMAND), Ok(()));
        settings.host.cpu_shares = 2;
        assert_eq!(check_standalone(&settings, Container), Ok(()));
        let error = check_standalone(&settings, COMMAND).unwrap_err().message;
        assert!(error.starts_with("HostConfig.CpuShares"), "{error}");
    }
}

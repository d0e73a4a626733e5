//! Targets of a task's secrets and configs: from their references to paths in the task.
//!
//! Owns: the default directories, owner and mode of each file, and the refusal of targets that collide.
//! Pure.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use wsw_api::payload::{PayloadKind, PayloadRef};
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::ContainerSpec;

/// Permission bits that a file can have; the others would change the user of a program.
const PERMISSIONS: u32 = 0o777;

/// File that a task gets.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Target<'a> {
    pub reference: &'a PayloadRef,
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
}

/// Files by their paths in the task.
pub(super) type Targets<'a> = BTreeMap<PathBuf, Target<'a>>;

/// Resolves the references of a service's spec.
pub(super) fn resolve(container: &ContainerSpec) -> Result<Targets<'_>> {
    let mut targets = Targets::new();
    for reference in &container.payloads {
        let path = absolute(directory(reference.kind), &reference.file.target);
        if path.file_name().is_none() {
            return Err(Error::Invalid(format!(
                "{}: target {:?} names no file",
                name(reference),
                reference.file.target
            )));
        }
        let target = Target {
            reference,
            uid: id(reference, "uid", &reference.file.uid)?,
            gid: id(reference, "gid", &reference.file.gid)?,
            mode: reference.file.mode & PERMISSIONS,
        };
        if let Some(other) = targets.insert(path, target) {
            return Err(conflict(other.reference, reference));
        }
    }
    // Sorted by components: what is below a path follows it directly.
    for ((upper, one), (lower, other)) in targets.iter().zip(targets.iter().skip(1)) {
        if lower.starts_with(upper) {
            return Err(conflict(one.reference, other.reference));
        }
    }
    for mount in &container.mounts {
        let mount_point = absolute("/", &mount.target);
        let hidden = mount_point
            .ancestors()
            .find_map(|path| Some((path, targets.get(path)?)));
        if let Some((path, target)) = hidden {
            return Err(Error::Invalid(format!(
                "{}: its target {} conflicts with the mount on {}",
                name(target.reference),
                path.display(),
                mount.target
            )));
        }
    }
    Ok(targets)
}

/// Kind and name of a payload, for errors.
pub(super) fn name(reference: &PayloadRef) -> String {
    format!("{} {}", reference.kind.as_str(), reference.name)
}

/// Directory of relative targets.
const fn directory(kind: PayloadKind) -> &'static str {
    match kind {
        PayloadKind::Secret => "/run/secrets",
        PayloadKind::Config => "/",
    }
}

/// Path without `.`, `..` and repeated slashes. Links are resolved by the container's runtime,
/// within its root.
fn absolute(directory: &str, target: &str) -> PathBuf {
    let mut path = PathBuf::from("/");
    for part in Path::new(directory).join(target).components() {
        match part {
            Component::Normal(name) => path.push(name),
            Component::ParentDir => {
                path.pop();
            }
            _ => {}
        }
    }
    path
}

fn id(reference: &PayloadRef, field: &str, text: &str) -> Result<u32> {
    if text.is_empty() {
        return Ok(0);
    }
    // The kernel reads the highest number as "unchanged".
    let id = text.parse().ok().filter(|id| *id < u32::MAX);
    id.ok_or_else(|| {
        Error::Invalid(format!(
            "{}: {field} {text:?} is not the number of a user or group",
            name(reference)
        ))
    })
}

/// Docker's text for two secrets.
fn conflict(one: &PayloadRef, other: &PayloadRef) -> Error {
    let (first, second) = (one.kind.as_str(), other.kind.as_str());
    let (one, other) = (&one.name, &other.name);
    Error::Invalid(if first == second {
        format!("{first} references '{one}' and '{other}' have a conflicting target")
    } else {
        format!("{first} '{one}' and {second} '{other}' have a conflicting target")
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{config, secret};
    use super::*;
    use wsw_api::spec::Mount;

    fn resolved(payloads: &[PayloadRef], mounts: &[&str]) -> Result<Vec<String>, String> {
        let mount = |target: &&str| Mount {
            target: (*target).into(),
            ..Mount::default()
        };
        let container = ContainerSpec {
            payloads: payloads.to_vec(),
            mounts: mounts.iter().map(mount).collect(),
            ..ContainerSpec::default()
        };
        let paths = |targets: Targets<'_>| {
            targets
                .keys()
                .map(|path| path.display().to_string())
                .collect()
        };
        resolve(&container)
            .map(paths)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn relative_targets_have_default_directories() {
        let payloads = [
            secret("key"),
            secret("/etc/ssl/key"),
            secret("sub/../../up"),
            config("app.conf"),
            config("//etc/./app.conf"),
        ];
        assert_eq!(
            resolved(&payloads, &["/run/secrets", "/etc"]).unwrap(),
            [
                "/app.conf",
                "/etc/app.conf",
                "/etc/ssl/key",
                "/run/secrets/key",
                "/run/up"
            ]
        );
    }

    #[test]
    fn refuses_colliding_targets() {
        for (payloads, mounts, error) in [
            (
                vec![secret("a"), secret("./a")],
                &[][..],
                "secret references 'a' and './a' have a conflicting target",
            ),
            (
                vec![secret("/x"), config("/y"), config("x/y")],
                &[],
                "secret '/x' and config 'x/y' have a conflicting target",
            ),
            (
                vec![config("/x")],
                &["/", "/x/y/"],
                "config /x: its target /x conflicts with the mount on /x/y/",
            ),
            (
                vec![config("..")],
                &[],
                "config ..: target \"..\" names no file",
            ),
        ] {
            assert_eq!(resolved(&payloads, mounts).unwrap_err(), error);
        }
    }

    #[test]
    fn owners_are_numbers() {
        let mut reference = secret("a");
        reference.file.uid = "1000".into();
        reference.file.gid = String::new();
        reference.file.mode = 0o4440;
        let container = |reference: &PayloadRef| ContainerSpec {
            payloads: vec![reference.clone()],
            ..ContainerSpec::default()
        };
        let valid = container(&reference);
        let targets = resolve(&valid).unwrap();
        let target = targets.values().next().unwrap();
        assert_eq!((target.uid, target.gid, target.mode), (1000, 0, 0o440));
        for wrong in ["app", "-1", "4294967295"] {
            reference.file.gid = wrong.into();
            assert_eq!(
                resolve(&container(&reference)).unwrap_err().to_string(),
                format!("secret a: gid {wrong:?} is not the number of a user or group")
            );
        }
    }
}

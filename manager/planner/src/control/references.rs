//! References to secrets and configs in a service's spec.
//!
//! Owns: the checks of SwarmKit (`validateSecretRefsSpec` and its counterpart for
//! configs), with their messages, and the checks that Docker leaves to the node, where the task
//! would be rejected again and again.

use super::mounts::{MAX_MODE, MAX_PATH, clean};
use crate::refusal::invalid;
use wsw_api::error::{Error, Result};
use wsw_api::payload::{PayloadKind, PayloadRef};

/// Maximum secrets and configs of one service: limits what one request makes a node keep in memory.
const MAX_REFERENCES: usize = 256;
/// Components of the default directory of secrets; that of configs is the root.
const SECRETS: [&str; 2] = ["run", "secrets"];

/// Checks everything that does not depend on the state.
pub(super) fn check(references: &[PayloadRef]) -> Result<()> {
    if references.len() > MAX_REFERENCES {
        return Err(invalid(format!(
            "ContainerSpec: {} secrets and configs are too many; use at most {MAX_REFERENCES}",
            references.len()
        )));
    }
    let mut files: Vec<(Vec<&str>, &PayloadRef)> = Vec::new();
    for reference in references {
        let path = path(reference)?;
        // A file cannot be the directory of another one either.
        let other = files
            .iter()
            .find(|(taken, _)| taken.starts_with(&path) || path.starts_with(taken));
        if let Some((_, other)) = other {
            return Err(conflict(other, reference));
        }
        check_file(reference)?;
        files.push((path, reference));
    }
    Ok(())
}

/// Components of the file's absolute path: equal paths have equal components.
fn path(reference: &PayloadRef) -> Result<Vec<&str>> {
    let (kind, target) = (reference.kind.as_str(), reference.file.target.as_str());
    if reference.name.is_empty() {
        return Err(invalid(format!("malformed {kind} reference")));
    }
    if target.is_empty() {
        return Err(invalid(format!(
            "malformed file {kind} reference, invalid target file name provided"
        )));
    }
    if target.len() > MAX_PATH || target.contains('\0') {
        return Err(wrong(
            reference,
            format!("a target has at most {MAX_PATH} bytes and no NUL"),
        ));
    }
    let parts = clean(target);
    if parts.contains(&"..") {
        return Err(wrong(
            reference,
            format!("target '{target}' must not contain '..'"),
        ));
    }
    let is_in_directory = reference.kind == PayloadKind::Secret && !target.starts_with('/');
    let directory = if is_in_directory { &SECRETS[..] } else { &[] };
    let path: Vec<&str> = directory.iter().copied().chain(parts).collect();
    if SECRETS.starts_with(&path) {
        return Err(wrong(
            reference,
            format!("target '{target}' is a directory"),
        ));
    }
    Ok(path)
}

fn check_file(reference: &PayloadRef) -> Result<()> {
    let file = &reference.file;
    for (field, id) in [("UID", &file.uid), ("GID", &file.gid)] {
        let is_number = id.bytes().all(|byte| byte.is_ascii_digit());
        if !is_number || id.parse::<i32>().is_err() {
            return Err(wrong(
                reference,
                format!("{field} {id:?} is not a number from 0 to {}", i32::MAX),
            ));
        }
    }
    if file.mode > MAX_MODE {
        return Err(wrong(
            reference,
            format!("invalid mode {:o}; use at most {MAX_MODE:o}", file.mode),
        ));
    }
    Ok(())
}

fn wrong(reference: &PayloadRef, why: String) -> Error {
    let kind = reference.kind.as_str();
    invalid(format!("{kind} reference '{}': {why}", reference.name))
}

fn conflict(first: &PayloadRef, second: &PayloadRef) -> Error {
    let (one, two) = (first.kind.as_str(), second.kind.as_str());
    let (a, b, target) = (&first.name, &second.name, &second.file.target);
    let who = if one == two {
        format!("{one} references '{a}' and '{b}'")
    } else {
        format!("{one} reference '{a}' and {two} reference '{b}'")
    };
    invalid(format!("{who} have a conflicting target: '{target}'"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{World, payload_id, payload_ref, spec};
    use expect_test::expect;
    use wsw_api::control::Write;
    use wsw_api::payload::PayloadFile;

    fn secret(name: &str, target: &str) -> PayloadRef {
        let reference = payload_ref(PayloadKind::Secret, payload_id(1), name);
        let target = target.into();
        PayloadRef {
            file: PayloadFile {
                target,
                ..reference.file
            },
            ..reference
        }
    }

    fn config(name: &str, target: &str) -> PayloadRef {
        PayloadRef {
            kind: PayloadKind::Config,
            ..secret(name, target)
        }
    }

    fn changed_reference(change: impl FnOnce(&mut PayloadFile)) -> Vec<PayloadRef> {
        let mut reference = secret("a", "a");
        change(&mut reference.file);
        vec![reference]
    }

    #[test]
    fn accepts_valid_targets() {
        check(&[
            secret("a", "a"),
            secret("b", "sub/b"),
            secret("c", "/etc/c"),
            config("a", "a"),
            config("b", "/etc/b"),
        ])
        .unwrap();
        check(&changed_reference(|file| file.mode = 0o7777)).unwrap();
    }

    #[test]
    fn refuses_bad_references_by_field() {
        let refused = [
            vec![secret("", "a")],
            vec![secret("a", "")],
            vec![config("a", "")],
            vec![secret("a", "x"), secret("b", "x")],
            vec![secret("a", "x"), secret("b", "/run/secrets//x")],
            vec![config("a", "x"), config("b", "/x/y")],
            vec![config("a", "/run/secrets/x"), secret("b", "x")],
            vec![secret("a", "../x")],
            vec![config("a", "/etc/../../x")],
            vec![secret("a", ".")],
            vec![config("a", "/")],
            changed_reference(|file| file.mode = 0o10000),
            changed_reference(|file| file.uid = "root".into()),
            changed_reference(|file| file.gid = "+5".into()),
            changed_reference(|file| file.gid = String::new()),
            changed_reference(|file| file.uid = "2147483648".into()),
            vec![secret("a", "a"); MAX_REFERENCES + 1],
        ]
        .map(|references| check(&references).unwrap_err().message);
        expect![[r#"
            rpc error: code = InvalidArgument desc = malformed secret reference
            rpc error: code = InvalidArgument desc = malformed file secret reference, invalid target file name provided
            rpc error: code = InvalidArgument desc = malformed file config reference, invalid target file name provided
            rpc error: code = InvalidArgument desc = secret references 'a' and 'b' have a conflicting target: 'x'
            rpc error: code = InvalidArgument desc = secret references 'a' and 'b' have a conflicting target: '/run/secrets//x'
            rpc error: code = InvalidArgument desc = config references 'a' and 'b' have a conflicting target: '/x/y'
            rpc error: code = InvalidArgument desc = config reference 'a' and secret reference 'b' have a conflicting target: 'x'
            rpc error: code = InvalidArgument desc = secret reference 'a': target '../x' must not contain '..'
            rpc error: code = InvalidArgument desc = config reference 'a': target '/etc/../../x' must not contain '..'
            rpc error: code = InvalidArgument desc = secret reference 'a': target '.' is a directory
            rpc error: code = InvalidArgument desc = config reference 'a': target '/' is a directory
            rpc error: code = InvalidArgument desc = secret reference 'a': invalid mode 10000; use at most 7777
            rpc error: code = InvalidArgument desc = secret reference 'a': UID "root" is not a number from 0 to 2147483647
            rpc error: code = InvalidArgument desc = secret reference 'a': GID "+5" is not a number from 0 to 2147483647
            rpc error: code = InvalidArgument desc = secret reference 'a': GID "" is not a number from 0 to 2147483647
            rpc error: code = InvalidArgument desc = secret reference 'a': UID "2147483648" is not a number from 0 to 2147483647
            rpc error: code = InvalidArgument desc = ContainerSpec: 257 secrets and configs are too many; use at most 256
        "#]]
        .assert_eq(&(refused.join("\n") + "\n"));
    }

    #[test]
    fn references_name_existing_payloads() {
        let mut world = World::latest(1);
        let pw = world.create_secret("pw", "one", &[]);
        let real = payload_ref(pw.kind, pw.id, "pw");
        let of_another_name = payload_ref(pw.kind, pw.id, "p");
        let mut refused = |payloads: Vec<PayloadRef>| {
            let mut wanted = spec("web", 1);
            wanted.task.container.payloads = payloads;
            let write = Write::CreateService {
                spec: Box::new(wanted),
            };
            world.write(write).unwrap_err().message
        };
        let texts = [
            refused(vec![real.clone(), secret("x", "x")]),
            refused(vec![secret("x", "x"), secret("y", "y"), config("z", "z")]),
            refused(vec![config("z", "z")]),
            refused(vec![of_another_name]),
            refused(vec![PayloadRef {
                kind: PayloadKind::Config,
                ..real.clone()
            }]),
        ];
        expect![[r#"
            rpc error: code = InvalidArgument desc = secret not found: x
            rpc error: code = InvalidArgument desc = secrets not found: x, y
            rpc error: code = InvalidArgument desc = config not found: z
            rpc error: code = InvalidArgument desc = secret not found: p
            rpc error: code = InvalidArgument desc = config not found: pw
        "#]]
        .assert_eq(&(texts.join("\n") + "\n"));
        let web = world.create_with("web", &[&pw]);
        let version = world.store.service(&web).unwrap().meta.version;
        let mut changed = spec("web", 1);
        changed.task.container.payloads = vec![real, secret("x", "x")];
        let write = Write::UpdateService {
            id: web,
            version,
            spec: Box::new(changed),
            rollback: wsw_api::control::Rollback::No,
            is_scaling: false,
        };
        let error = world.write(write).unwrap_err();
        assert!(error.message.ends_with("secret not found: x"), "{error}");
    }
}

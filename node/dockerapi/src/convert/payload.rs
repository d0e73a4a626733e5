//! Secrets and configs, and the references of a service to them.
//!
//! Owns: the supported settings of Docker's `SecretSpec` and `ConfigSpec`. The planner checks names,
//! sizes, targets and owners.
//! Never: writes the content of a secret to a response or an error.

use super::unsupported;
use crate::time;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use wsw_api::payload::{
    DEFAULT_MODE, Payload, PayloadData, PayloadFile, PayloadKind, PayloadRef, PayloadSpec,
};
use wsw_api::spec::Annotations;
use wsw_api::{Error, PayloadId, Result};
use wsw_engine_types::{Version, payload as api, task as refs};

/// The only templating driver of Docker.
const GOLANG: &str = "golang";
/// Owner of a file whose reference names none.
const ROOT: &str = "0";

/// Converts a spec from the API.
pub fn read(spec: api::SecretSpec) -> Result<PayloadSpec> {
    let data = spec.data.unwrap_or_default();
    refuse_driver(spec.driver, !data.is_empty())?;
    Ok(PayloadSpec {
        annotations: Annotations {
            name: spec.name.unwrap_or_default(),
            labels: spec.labels.unwrap_or_default(),
        },
        data: PayloadData::new(decode(data)?),
        templated: read_templating(spec.templating)?,
    })
}

fn refuse_driver(driver: Option<wsw_engine_types::Driver>, has_data: bool) -> Result<()> {
    if is_empty(&driver.unwrap_or_default()) {
        Ok(())
    } else if has_data {
        Err(Error::invalid(
            "Driver: must be left out if Data has the content",
        ))
    } else {
        Err(Error::unimplemented(
            "Driver: there are no plugins for secrets; send the content in Data",
        ))
    }
}

fn is_empty(driver: &wsw_engine_types::Driver) -> bool {
    let has_name = driver.name.as_ref().is_some_and(|name| !name.is_empty());
    let has_options = driver
        .options
        .as_ref()
        .is_some_and(|options| !options.is_empty());
    !has_name && !has_options
}

/// Decodes base64 as Go does, which skips line breaks. The decoder's own message would contain a
/// part of the secret.
fn decode(mut text: String) -> Result<Vec<u8>> {
    text.retain(|char| !matches!(char, '\r' | '\n'));
    STANDARD
        .decode(text)
        .map_err(|_| Error::invalid("Data: must be base64, with padding"))
}

fn read_templating(driver: Option<wsw_engine_types::Driver>) -> Result<bool> {
    let driver = driver.unwrap_or_default();
    if is_empty(&driver) {
        return Ok(false);
    }
    let name = driver.name.unwrap_or_default();
    if name != GOLANG {
        return Err(Error::invalid(format!(
            "Templating.Name: unknown template driver {name:?}; use {GOLANG}"
        )));
    }
    if driver.options.is_some_and(|options| !options.is_empty()) {
        return Err(unsupported("Templating.Options"));
    }
    Ok(true)
}

/// Converts a secret or config to the API.
pub fn write(payload: &Payload) -> api::Secret {
    let spec = &payload.spec;
    let data = match payload.kind {
        PayloadKind::Secret => None,
        PayloadKind::Config => Some(STANDARD.encode(spec.data.reveal())),
    };
    api::Secret {
        id: Some(payload.id.to_string()),
        version: Version::of(payload.meta.version),
        created_at: Some(time::rfc3339(payload.meta.created_at)),
        updated_at: Some(time::rfc3339(payload.meta.updated_at)),
        spec: Some(api::SecretSpec {
            name: Some(payload.name().to_owned()),
            labels: Some(spec.annotations.labels.clone()),
            data,
            driver: None,
            templating: spec.templated.then(|| wsw_engine_types::Driver {
                name: Some(GOLANG.to_owned()),
                options: None,
            }),
        }),
    }
}

/// Converts references from the API, sorted by target; names and prefixes in place of ids were
/// already resolved.
///
/// docker's client sends several files of one secret in random order. Kept as sent, they would
/// replace the tasks of an unchanged stack.
pub fn read_references(
    secrets: Option<Vec<refs::SecretReference>>,
    configs: Option<Vec<refs::ConfigReference>>,
) -> Result<Vec<PayloadRef>> {
    let secrets = secrets.into_iter().flatten().map(read_secret);
    let configs = configs.into_iter().flatten().map(read_config);
    let mut references: Vec<PayloadRef> = secrets.chain(configs).collect::<Result<_>>()?;
    references.sort_by(|a, b| a.file.target.cmp(&b.file.target));
    Ok(references)
}

fn read_secret(reference: refs::SecretReference) -> Result<PayloadRef> {
    let file = reference.file.ok_or_else(|| {
        Error::invalid("ContainerSpec.Secrets.File: malformed secret reference, no target provided")
    })?;
    read_reference(PayloadKind::Secret, reference.id, reference.name, file)
}

fn read_config(reference: refs::ConfigReference) -> Result<PayloadRef> {
    let file = match (reference.file, reference.runtime) {
        (Some(file), None) => file,
        (None, None) => {
            return Err(Error::invalid(
                "ContainerSpec.Configs: invalid Config: either File or Runtime should be set",
            ));
        }
        (Some(_), Some(_)) => {
            return Err(Error::invalid(
                "ContainerSpec.Configs: invalid Config: cannot specify both File and Runtime",
            ));
        }
        (None, Some(_)) => {
            return Err(Error::unimplemented(
                "ContainerSpec.Configs.Runtime: credential specs are for Windows containers; leave it out",
            ));
        }
    };
    let file = refs::SecretFile {
        name: file.name,
        uid: file.uid,
        gid: file.gid,
        mode: file.mode,
    };
    read_reference(PayloadKind::Config, reference.id, reference.name, file)
}

fn read_reference(
    kind: PayloadKind,
    id: Option<String>,
    name: Option<String>,
    file: refs::SecretFile,
) -> Result<PayloadRef> {
    let (text, name) = (id.unwrap_or_default(), name.unwrap_or_default());
    let id: PayloadId = text.parse().map_err(|_| {
        let word = kind.as_str();
        // SwarmKit's errors.
        let why = if text.is_empty() {
            format!("malformed {word} reference: the id of {name:?} is missing")
        } else {
            format!("{word} not found: {name}")
        };
        Error::invalid(format!("rpc error: code = InvalidArgument desc = {why}"))
    })?;
    let owner = |id: Option<String>| {
        id.filter(|id| !id.is_empty())
            .unwrap_or_else(|| ROOT.to_owned())
    };
    Ok(PayloadRef {
        kind,
        id,
        name,
        file: PayloadFile {
            target: file.name.unwrap_or_default(),
            uid: owner(file.uid),
            gid: owner(file.gid),
            // Go reads an absent mode as 0, a file that only root can open.
            mode: file.mode.unwrap_or(DEFAULT_MODE),
        },
    })
}

/// Converts the references to secrets; none when there are none.
pub fn write_secrets(references: &[PayloadRef]) -> Option<Vec<refs::SecretReference>> {
    let secrets: Vec<_> = of_kind(references, PayloadKind::Secret)
        .map(|reference| refs::SecretReference {
            file: Some(write_file(&reference.file)),
            id: Some(reference.id.to_string()),
            name: Some(reference.name.clone()),
        })
        .collect();
    (!secrets.is_empty()).then_some(secrets)
}

/// Converts the references to configs; none when there are none.
pub fn write_configs(references: &[PayloadRef]) -> Option<Vec<refs::ConfigReference>> {
    let write = |reference: &PayloadRef| {
        let refs::SecretFile {
            name,
            uid,
            gid,
            mode,
        } = write_file(&reference.file);
        refs::ConfigReference {
            file: Some(refs::ConfigFile {
                name,
                uid,
                gid,
                mode,
            }),
            runtime: None,
            id: Some(reference.id.to_string()),
            name: Some(reference.name.clone()),
        }
    };
    let configs: Vec<_> = of_kind(references, PayloadKind::Config)
        .map(write)
        .collect();
    (!configs.is_empty()).then_some(configs)
}

fn of_kind(references: &[PayloadRef], kind: PayloadKind) -> impl Iterator<Item = &PayloadRef> {
    references
        .iter()
        .filter(move |reference| reference.kind == kind)
}

fn write_file(file: &PayloadFile) -> refs::SecretFile {
    refs::SecretFile {
        name: Some(file.target.clone()),
        uid: Some(file.uid.clone()),
        gid: Some(file.gid.clone()),
        mode: Some(file.mode),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const ID: &str = "0000000000000000000000001";

    fn there_and_back(secrets: &Value, configs: &Value) -> Result<Value> {
        let references = read_references(
            serde_json::from_value(secrets.clone()).unwrap(),
            serde_json::from_value(configs.clone()).unwrap(),
        )?;
        Ok(json!([
            write_secrets(&references),
            write_configs(&references)
        ]))
    }

    #[test]
    fn returns_references_unchanged() {
        let file = |name: &str| json!({"Name": name, "UID": "0", "GID": "33", "Mode": 292});
        let secrets = json!([
            {"File": file("/b"), "SecretID": ID, "SecretName": "two"},
            {"File": file("a"), "SecretID": ID, "SecretName": "one"},
        ]);
        let configs = json!([{"File": file("/etc/c"), "ConfigID": ID, "ConfigName": "page"}]);
        for (secrets, configs) in [
            (secrets.clone(), configs.clone()),
            (secrets, Value::Null),
            (Value::Null, configs),
        ] {
            assert_eq!(
                there_and_back(&secrets, &configs).unwrap(),
                json!([secrets, configs])
            );
        }
    }

    #[test]
    fn order_of_references_has_no_effect() {
        let file =
            |target: &str| json!({"File": {"Name": target}, "SecretID": ID, "SecretName": "a"});
        let read = |secrets: Value| {
            read_references(serde_json::from_value(secrets).unwrap(), None).unwrap()
        };
        assert_eq!(
            read(json!([file("a"), file("/b")])),
            read(json!([file("/b"), file("a")]))
        );
    }

    #[test]
    fn fills_in_owner_and_mode() {
        let secrets = json!([{"File": {"Name": "a"}, "SecretID": ID, "SecretName": "a"}]);
        let written = there_and_back(&secrets, &Value::Null).unwrap();
        assert_eq!(
            written[0][0]["File"],
            json!({"Name": "a", "UID": "0", "GID": "0", "Mode": 0o444})
        );
    }

    #[test]
    fn decodes_base64_with_line_breaks() {
        assert_eq!(decode("aGVs\r\nbG8=\n".into()).unwrap(), b"hello");
        assert_eq!(decode(String::new()).unwrap(), b"");
        for bad in ["aGVsbG8", "aGVs bG8=", "hunter2!", "="] {
            let error = decode(bad.into()).unwrap_err();
            assert!(error.message.starts_with("Data: "), "{error}");
        }
    }
}

//! References of a service to secrets and configs: parses `--secret` and `--config`, and resolves
//! names to IDs.

use std::collections::BTreeSet;

use serde_json::Value;
use wsw_api::payload::{DEFAULT_MODE, PayloadKind};
use wsw_engine_types::{
    payload::Secret,
    task::{ConfigFile, ConfigReference, ContainerSpec, SecretFile, SecretReference},
};

use super::list_path;
use crate::{
    Session,
    args::values,
    client::filters,
    errors::Error,
    request::{part, set},
};

/// Reference to a secret or config by its name.
#[derive(Debug, Clone, PartialEq)]
pub struct Reference {
    pub name: String,
    /// Set by [`resolve`].
    pub id: Option<String>,
    /// File of the tasks; none for a config that only the runtime reads (a credential spec).
    pub file: Option<SecretFile>,
}

/// Checks one `--secret`.
pub fn check_secret(text: &str) -> Result<(), String> {
    Reference::parse(PayloadKind::Secret, text).map(drop)
}

/// Checks one `--config`.
pub fn check_config(text: &str) -> Result<(), String> {
    Reference::parse(PayloadKind::Config, text).map(drop)
}

/// Parses the values of `--secret` or `--config`.
pub fn parsed(kind: PayloadKind, list: &[String]) -> Result<Vec<Reference>, Error> {
    let references = list.iter().map(|text| Reference::parse(kind, text));
    let references: Result<Vec<Reference>, String> = references.collect();
    references.map_err(Error::Plain)
}

impl Reference {
    /// Parses a name, or `source=…` with `target`, `uid`, `gid` and `mode`. A mode is decimal unless
    /// it starts with a zero, as in docker.
    pub fn parse(kind: PayloadKind, text: &str) -> Result<Reference, String> {
        let fields = values::split_csv(text)?;
        if let [name] = fields.as_slice()
            && !name.contains('=')
        {
            return Ok(Reference::new(name.clone(), name.clone()));
        }
        let mut reference = Reference::new(String::new(), String::new());
        let file = reference.file.get_or_insert_default();
        for field in fields {
            let Some((key, value)) = field.split_once('=').filter(|(key, _)| !key.is_empty())
            else {
                return Err(format!("invalid field '{field}' must be a key=value pair"));
            };
            match key.to_lowercase().as_str() {
                "source" | "src" => reference.name = value.to_owned(),
                "target" => file.name = Some(value.to_owned()),
                "uid" => file.uid = Some(value.to_owned()),
                "gid" => file.gid = Some(value.to_owned()),
                "mode" => file.mode = Some(mode(value)?),
                _ => {
                    let kind = kind.as_str();
                    return Err(format!("invalid field in {kind} request: {key}"));
                }
            }
        }
        if reference.name.is_empty() {
            return Err("source is required".into());
        }
        if file.name.as_deref().unwrap_or_default().is_empty() {
            file.name = Some(reference.name.clone());
        }
        Ok(reference)
    }

    /// Reference with docker's defaults: the file belongs to root, and all users may read it.
    fn new(name: String, target: String) -> Reference {
        Reference {
            name,
            id: None,
            file: Some(SecretFile {
                name: Some(target),
                uid: Some("0".into()),
                gid: Some("0".into()),
                mode: Some(DEFAULT_MODE),
            }),
        }
    }

    /// Reference to the config that holds a credential spec: no task reads it as a file.
    pub fn for_runtime(name: String) -> Reference {
        Reference {
            name,
            id: None,
            file: None,
        }
    }

    fn target(&self) -> Option<&str> {
        self.file.as_ref()?.name.as_deref()
    }

    /// Converts to the part of a service's spec that docker sends.
    pub fn into_json(self, kind: PayloadKind) -> Value {
        match kind {
            PayloadKind::Secret => part(&self.into_secret()),
            PayloadKind::Config => part(&self.into_config()),
        }
    }

    fn into_secret(self) -> SecretReference {
        SecretReference {
            file: self.file,
            id: self.id,
            name: Some(self.name),
        }
    }

    fn into_config(self) -> ConfigReference {
        ConfigReference {
            runtime: self.file.is_none().then(Default::default),
            file: self.file.map(config_file),
            id: self.id,
            name: Some(self.name),
        }
    }
}

fn mode(text: &str) -> Result<u32, String> {
    let mode = values::parse_uint(text, u32::BITS)
        .map_err(|why| format!("invalid mode specified: {why}"))?;
    Ok(u32::try_from(mode).unwrap_or(u32::MAX))
}

fn config_file(file: SecretFile) -> ConfigFile {
    ConfigFile {
        name: file.name,
        uid: file.uid,
        gid: file.gid,
        mode: file.mode,
    }
}

/// Looks up the IDs.
pub async fn resolve(
    session: &Session,
    kind: PayloadKind,
    references: Vec<Reference>,
) -> Result<Vec<Reference>, Error> {
    if references.is_empty() {
        return Ok(Vec::new());
    }
    check_targets(kind, &references).map_err(Error::Plain)?;
    let names = references.iter().map(|wanted| ("name", &*wanted.name));
    let query = [("filters", filters(names))];
    let found: Vec<Secret> = session.client.get(&list_path(kind), &query).await?;
    with_ids(kind, references, &found).map_err(Error::Plain)
}

fn check_targets(kind: PayloadKind, references: &[Reference]) -> Result<(), String> {
    let mut targets = BTreeSet::new();
    for reference in references {
        if reference
            .target()
            .is_some_and(|target| !targets.insert(target))
        {
            return Err(format!(
                "duplicate {} target for {} not allowed",
                kind.as_str(),
                reference.name
            ));
        }
    }
    Ok(())
}

/// Takes the IDs from the daemon's list, which also has names that only begin like the wanted ones.
fn with_ids(
    kind: PayloadKind,
    references: Vec<Reference>,
    found: &[Secret],
) -> Result<Vec<Reference>, String> {
    let id_of = |name: &str| {
        let mut objects = found.iter();
        let object = objects.find(|object| object.spec().name() == name)?;
        Some(object.id())
    };
    let resolved = references.into_iter().map(|reference| {
        let id = id_of(&reference.name)
            .ok_or_else(|| format!("{} not found: {}", kind.as_str(), reference.name))?;
        Ok(Reference {
            id: Some(id.to_owned()),
            ..reference
        })
    });
    resolved.collect()
}

/// Puts resolved references into a new spec. A credential spec refers to its config by ID.
pub fn attach(container: &mut ContainerSpec, secrets: Vec<Reference>, configs: Vec<Reference>) {
    if let Some(config) = configs.iter().find(|config| config.file.is_none()) {
        let privileges = container.privileges.get_or_insert_default();
        privileges.credential_spec.get_or_insert_default()["Config"] = part(&config.id);
    }
    container.secrets = set(secrets.into_iter().map(Reference::into_secret).collect());
    container.configs = set(configs.into_iter().map(Reference::into_config).collect());
}
#[cfg(test)]
mod tests {
    use serde_json::json;
    use wsw_api::payload::PayloadKind::{Config, Secret};
    use wsw_engine_types::Decode;

    use super::*;

    fn sent(kind: PayloadKind, text: &str) -> Value {
        with_id(Reference::parse(kind, text).unwrap(), kind)
    }

    fn with_id(mut reference: Reference, kind: PayloadKind) -> Value {
        reference.id = Some("id1".into());
        reference.into_json(kind)
    }

    #[test]
    fn parses_short_and_long_forms() {
        assert_eq!(
            sent(Secret, "s"),
            json!({"File": {"Name": "s", "UID": "0", "GID": "0", "Mode": 0o444}, "SecretID": "id1", "SecretName": "s"})
        );
        assert_eq!(
            sent(Config, "source=c,target=/x,uid=5,gid=6,mode=0400"),
            json!({"File": {"Name": "/x", "UID": "5", "GID": "6", "Mode": 0o400}, "ConfigID": "id1", "ConfigName": "c"})
        );
        assert_eq!(sent(Secret, "src=s")["File"]["Name"], "s");
    }

    #[test]
    fn reads_modes_like_docker() {
        for (text, mode) in [("0440", 0o440), ("0o440", 0o440), ("440", 440)] {
            let sent = sent(Secret, &format!("source=s,mode={text}"));
            assert_eq!(sent["File"]["Mode"], mode, "{text}");
        }
    }

    #[test]
    fn refuses_bad_references_with_dockers_texts() {
        for (text, why) in [
            ("a,b", "invalid field 'a' must be a key=value pair"),
            ("target=x", "source is required"),
            ("source=a,size=1", "invalid field in config request: size"),
            (
                "source=a,mode=rw",
                "invalid mode specified: strconv.ParseUint: parsing \"rw\": invalid syntax",
            ),
        ] {
            assert_eq!(Reference::parse(Config, text).unwrap_err(), why, "{text}");
        }
    }

    #[test]
    fn credential_specs_have_no_file() {
        let reference = Reference::for_runtime("c".into());
        assert_eq!(
            with_id(reference, Config),
            json!({"Runtime": {}, "ConfigID": "id1", "ConfigName": "c"})
        );
    }

    #[test]
    fn resolves_whole_names_only() {
        let found = Vec::decode(
            json!([{"ID": "old", "Spec": {"Name": "db.v1"}}, {"ID": "new", "Spec": {"Name": "db"}}]),
        );
        let wanted = |name: &str| vec![Reference::parse(Secret, name).unwrap()];
        let resolved = with_ids(Secret, wanted("db"), &found).unwrap();
        assert_eq!(resolved[0].id.as_deref(), Some("new"));
        assert_eq!(
            with_ids(Secret, wanted("d"), &found).unwrap_err(),
            "secret not found: d"
        );
    }

    #[test]
    fn refuses_equal_targets() {
        let parse = |text| Reference::parse(Secret, text).unwrap();
        let both = [parse("a"), parse("source=b,target=a")];
        assert_eq!(
            check_targets(Secret, &both).unwrap_err(),
            "duplicate secret target for b not allowed"
        );
        assert_eq!(check_targets(Secret, &[parse("a"), parse("b")]), Ok(()));
    }
}

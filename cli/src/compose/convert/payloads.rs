//! Converts the secrets and configs that a stack defines to requests of the Engine API.
//!
//! Errors name the definition's key, the variable or the path, never the content.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::Value;
use wsw_api::payload::PayloadKind;
use wsw_engine_types::{Driver, payload::SecretSpec};

use super::{Namespace, field};
use crate::{errors::Error, payload::content, request::set};

/// Builds the specs of one kind; external objects have none.
pub fn payloads(
    namespace: Namespace<'_>,
    config: &Value,
    kind: PayloadKind,
) -> Result<Vec<SecretSpec>, Error> {
    let section = format!("{}s", kind.as_str());
    let defined = config[section].as_object().into_iter().flatten();
    let own = defined.filter(|(_, object)| object["external"] != Value::Bool(true));
    let specs = own.map(|(key, object)| spec(namespace, key, object, kind));
    let specs: Result<Vec<SecretSpec>, String> = specs.collect();
    specs.map_err(Error::Plain)
}

fn spec(
    namespace: Namespace<'_>,
    key: &str,
    object: &Value,
    kind: PayloadKind,
) -> Result<SecretSpec, String> {
    let template = field::<String>(&object["template_driver"])?;
    let mut spec = SecretSpec {
        name: set(namespace.object(key, object)),
        labels: Some(namespace.labels(&object["labels"])),
        data: None,
        driver: None,
        templating: template.map(|name| Driver {
            name: Some(name),
            options: None,
        }),
    };
    match field::<String>(&object["driver"])? {
        Some(name) if kind == PayloadKind::Secret => {
            spec.driver = Some(Driver {
                name: Some(name),
                options: field(&object["driver_opts"])?,
            });
        }
        _ => spec.data = Some(STANDARD.encode(data(key, object, kind)?)),
    }
    Ok(spec)
}

/// Reads the content from the definition, a variable of the environment, or a file.
fn data(key: &str, object: &Value, kind: PayloadKind) -> Result<Vec<u8>, String> {
    if let Some(content) = object["content"].as_str() {
        return Ok(content.as_bytes().to_vec());
    }
    let Some(variable) = object["environment"].as_str() else {
        return content::of_file(kind, object["file"].as_str().unwrap_or_default());
    };
    let value = std::env::var_os(variable).ok_or_else(|| {
        let kind = kind.as_str();
        format!("{kind} {key}: the environment variable {variable} is not set")
    })?;
    Ok(value.into_encoded_bytes())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::request::body;

    fn built(kind: PayloadKind, object: Value) -> Result<Value, String> {
        let config = json!({(format!("{}s", kind.as_str())): {"key": object}});
        let specs =
            payloads(Namespace("shop"), &config, kind).map_err(|error| error.to_string())?;
        Ok(specs.iter().map(body).collect())
    }

    #[test]
    fn reads_content_from_all_sources() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), b"\xef\xbb\xbfa\r\n").unwrap();
        let labels = json!({"com.docker.stack.namespace": "shop"});
        let sent = |data: &[u8]| json!([{"Name": "shop_key", "Labels": labels, "Data": STANDARD.encode(data)}]);
        let from_file = json!({"file": file.path()});
        assert_eq!(
            built(PayloadKind::Secret, from_file),
            Ok(sent(b"\xef\xbb\xbfa\r\n"))
        );
        assert_eq!(
            built(PayloadKind::Config, json!({"content": "a\n"})),
            Ok(sent(b"a\n"))
        );
        // Cargo sets this variable for tests.
        let from_variable = json!({"environment": "CARGO_PKG_NAME"});
        assert_eq!(
            built(PayloadKind::Secret, from_variable),
            Ok(sent(b"wsw-cli"))
        );
    }

    #[test]
    fn keeps_names_labels_and_drivers() {
        let object = json!({
            "name": "own", "labels": {"a": "b"}, "driver": "vault", "driver_opts": {"path": "x"}, "template_driver": "golang"
        });
        assert_eq!(
            built(PayloadKind::Secret, object),
            Ok(json!([{
                "Name": "own",
                "Labels": {"a": "b", "com.docker.stack.namespace": "shop"},
                "Driver": {"Name": "vault", "Options": {"path": "x"}},
                "Templating": {"Name": "golang"}
            }]))
        );
        let external = json!({"external": true, "name": "there"});
        assert_eq!(built(PayloadKind::Secret, external), Ok(json!([])));
    }

    #[test]
    fn errors_name_the_key_or_the_path() {
        assert_eq!(
            built(PayloadKind::Secret, json!({"environment": "WSW_NO_SUCH"})).unwrap_err(),
            "secret key: the environment variable WSW_NO_SUCH is not set"
        );
        assert_eq!(
            built(PayloadKind::Config, json!({"file": "/no/such"})).unwrap_err(),
            "open /no/such: no such file or directory"
        );
    }
}

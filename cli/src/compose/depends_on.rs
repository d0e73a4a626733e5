//! The long form of `depends_on`, which docker's stacks refuse: conditions for the start of a
//! service. They become the label `wsw.after` of the service.
//!
//! Invariant: everything else stays as written, so that the schema reports the errors that docker
//! does. The short form, a list, has no effect in a stack.

use serde_json::{Map, Value, json};
use wsw_api::labels::AFTER;

use super::Context;

/// Conditions of Compose files and of the label.
pub const CONDITIONS: [(&str, &str); 3] = [
    ("service_started", "started"),
    ("service_healthy", "healthy"),
    ("service_completed_successfully", "completed"),
];

/// Replaces the long form in all services of a file.
pub fn to_labels(
    mut config: Map<String, Value>,
    context: &Context,
) -> Result<Map<String, Value>, String> {
    let services = config.get_mut("services").and_then(Value::as_object_mut);
    for (name, service) in services.into_iter().flatten() {
        let Some(service) = service.as_object_mut() else {
            continue;
        };
        let Some(Value::Object(dependencies)) = service.get("depends_on") else {
            continue;
        };
        let names: Vec<&String> = dependencies.keys().collect();
        let short = json!(names);
        let label = label(
            &format!("services.{name}.depends_on"),
            dependencies,
            context,
        )?;
        service.insert("depends_on".into(), short);
        if !label.is_empty() {
            add_label(service, label);
        }
    }
    Ok(config)
}

/// Checks that the long form names services of the files, as Compose does: tasks would wait for any
/// other one for ever.
pub fn check(texts: &[Map<String, Value>], services: &Value) -> Result<(), String> {
    let written = texts.iter().filter_map(|text| text.get("services"));
    for (name, service) in written.filter_map(Value::as_object).flatten() {
        let dependencies = service["depends_on"].as_object();
        for other in dependencies.into_iter().flat_map(Map::keys) {
            if services.get(other).is_none() {
                return Err(format!(
                    "services.{name}.depends_on: there is no service {other} in the file"
                ));
            }
        }
    }
    Ok(())
}

fn label(
    field: &str,
    dependencies: &Map<String, Value>,
    context: &Context,
) -> Result<String, String> {
    let mut all = Vec::new();
    for (name, dependency) in dependencies {
        let Some(dependency) = dependency.as_object() else {
            return Err(format!("{field}.{name} must be a mapping"));
        };
        for key in dependency.keys() {
            match key.as_str() {
                "condition" => {}
                "required" | "restart" => {
                    context.warn(format!("{field}.{name}.{key} has no effect in a stack"));
                }
                _ => {
                    return Err(format!(
                        "{field}.{name} Additional property {key} is not allowed"
                    ));
                }
            }
        }
        let given = dependency.get("condition").and_then(Value::as_str);
        let condition = CONDITIONS
            .iter()
            .find(|(long, _)| given == Some(*long))
            .map(|(_, short)| *short);
        let Some(condition) = condition else {
            let valid = CONDITIONS.map(|(long, _)| long).join(", ");
            return Err(format!(
                "{field}.{name}.condition must be one of the following: {valid}"
            ));
        };
        all.push(format!("{name}:{condition}"));
    }
    Ok(all.join(", "))
}

/// Adds the label to `deploy.labels`, which may be a mapping or a list. A label that the file sets
/// itself wins.
fn add_label(service: &mut Map<String, Value>, label: String) {
    let deploy = service.entry("deploy").or_insert_with(|| json!({}));
    if deploy.is_null() {
        *deploy = json!({});
    }
    let Some(deploy) = deploy.as_object_mut() else {
        return;
    };
    let labels = deploy.entry("labels").or_insert(Value::Null);
    match labels {
        Value::Null => *labels = json!({AFTER: label}),
        Value::Object(map) => {
            map.entry(AFTER).or_insert(label.into());
        }
        // Of two equal names in a list, the last one counts.
        Value::Array(list) => list.insert(0, format!("{AFTER}={label}").into()),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, collections::BTreeMap, path::PathBuf};

    use super::*;

    fn read(service: Value) -> Result<(Value, usize), String> {
        let context = Context {
            directory: PathBuf::new(),
            env: BTreeMap::new(),
            warnings: RefCell::default(),
        };
        let mut config = Map::new();
        config.insert("services".into(), json!({"web": service}));
        let read = to_labels(config, &context)?;
        Ok((
            read["services"]["web"].clone(),
            context.warnings.take().len(),
        ))
    }

    #[test]
    fn conditions_become_a_label() {
        let long = json!({
            "cache": {"condition": "service_started"},
            "db": {"condition": "service_healthy", "restart": true},
            "migrate": {"condition": "service_completed_successfully"}
        });
        let label = "cache:started, db:healthy, migrate:completed";
        for (labels, wanted) in [
            (json!(null), json!({"wsw.after": label})),
            (json!({"a": "b"}), json!({"a": "b", "wsw.after": label})),
            (json!({"wsw.after": "x"}), json!({"wsw.after": "x"})),
            (json!(["a=b"]), json!([format!("wsw.after={label}"), "a=b"])),
        ] {
            let service = json!({"depends_on": long, "deploy": {"labels": labels}});
            let (read, warnings) = read(service).unwrap();
            assert_eq!(read["deploy"]["labels"], wanted);
            assert_eq!(read["depends_on"], json!(["cache", "db", "migrate"]));
            assert_eq!(warnings, 1, "for `restart`");
        }
    }

    #[test]
    fn short_and_wrong_forms_stay_as_written() {
        for depends_on in [json!(["db"]), json!(5), json!(null)] {
            let service = json!({"depends_on": depends_on});
            assert_eq!(read(service.clone()), Ok((service, 0)));
        }
    }

    #[test]
    fn unknown_services_are_refused() {
        let file = |services: Value| Map::from_iter([("services".to_owned(), services)]);
        let dependencies = json!({"db": {"condition": "service_started"}});
        let texts = [
            file(json!({"web": {"depends_on": dependencies}})),
            file(json!({"db": null, "job": {"depends_on": ["unknown"]}})),
        ];
        assert_eq!(check(&texts, &json!({"web": {}, "db": {}})), Ok(()));
        let error = check(&texts, &json!({"web": {}})).unwrap_err();
        assert!(error.contains("web.depends_on: there is no service db"));
    }

    #[test]
    fn errors_name_the_field() {
        for (dependency, wanted) in [
            (json!(null), "services.web.depends_on.db must be a mapping"),
            (json!({}), "services.web.depends_on.db.condition must be"),
            (json!({"condition": "healthy"}), "service_healthy"),
            (json!({"conditions": 1}), "Additional property conditions"),
        ] {
            let error = read(json!({"depends_on": {"db": dependency}})).unwrap_err();
            assert!(error.contains(wanted), "{error}");
        }
    }
}

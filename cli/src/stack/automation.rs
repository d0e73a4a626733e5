//! Check of the automation labels in a stack file, before anything is sent: managers would refuse
//! one service after others have been created.
//!
//! Owns: cycles between services of the file. Managers check those with other services, and whether
//! a label fits the mode of its service.

use std::collections::{BTreeMap, BTreeSet};

use wsw_api::automation::Automation;
use wsw_api::labels::AFTER;
use wsw_engine_types::service::ServiceSpec;

/// Checks the specs of a stack's services.
pub fn check<'a>(specs: impl Iterator<Item = &'a ServiceSpec>) -> Result<(), String> {
    let services: BTreeMap<String, BTreeMap<String, String>> = specs
        .map(|spec| (spec.name().to_owned(), spec.labels().clone()))
        .collect();
    // Services of the file that each one waits for.
    let mut waiting: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, labels) in &services {
        let automation = Automation::parse(labels)
            .map_err(|error| format!("service {name}: {}", error.message))?;
        let others = automation.after.iter().filter_map(|dependency| {
            let names = dependency.names(labels);
            let found = names.iter().find_map(|name| services.get_key_value(name));
            found.map(|(name, _)| name.as_str())
        });
        waiting.insert(name, others.collect());
    }
    find_cycle(waiting)
}

fn find_cycle<'a>(mut waiting: BTreeMap<&'a str, Vec<&'a str>>) -> Result<(), String> {
    // Removes services that can start, then those that wait for these alone, and so on.
    loop {
        let left: BTreeSet<&str> = waiting.keys().copied().collect();
        waiting.retain(|_, others| others.iter().any(|other| left.contains(other)));
        if waiting.len() == left.len() {
            break;
        }
    }
    // Each of the rest waits for another one of the rest, so a path through them comes to a service
    // for the second time.
    let next = |name: &str| {
        let mut others = waiting.get(name)?.iter().copied();
        others.find(|other| waiting.contains_key(other))
    };
    let mut path: Vec<&str> = Vec::new();
    let mut current = waiting.keys().next().copied();
    while let Some(name) = current {
        let begin = path.iter().position(|earlier| *earlier == name);
        path.push(name);
        if let Some(begin) = begin {
            let cycle = path.split_off(begin).join(" -> ");
            return Err(format!(
                "label {AFTER}: services cannot wait for each other: {cycle}"
            ));
        }
        current = next(name);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compose::convert::NAMESPACE;
    use serde_json::json;
    use wsw_engine_types::Decode;

    fn service(name: &str, label: &str, value: &str) -> ServiceSpec {
        let labels = json!({NAMESPACE: "shop", label: value});
        ServiceSpec::decode(json!({"Name": format!("shop_{name}"), "Labels": labels}))
    }

    #[test]
    fn cycles_within_the_file_are_refused() {
        let cache = service("cache", "tier", "back");
        let admin = service("admin", AFTER, "web");
        let web = service("web", AFTER, "db");
        let open = service("db", AFTER, "cache:started, elsewhere");
        assert_eq!(check([&cache, &admin, &web, &open].into_iter()), Ok(()));
        let closed = service("db", AFTER, "cache, web:started");
        let error = check([&cache, &admin, &web, &closed].into_iter()).unwrap_err();
        let cycle = "cannot wait for each other: shop_web -> shop_db -> shop_web";
        assert!(error.ends_with(cycle), "{error}");
    }

    #[test]
    fn errors_name_the_service_and_the_label() {
        let web = service("web", "wsw.scale.min", "1");
        let error = check([&web].into_iter()).unwrap_err();
        let begin = "service shop_web: label wsw.scale.min: needs the label wsw.scale.target";
        assert!(error.starts_with(begin), "{error}");
    }
}

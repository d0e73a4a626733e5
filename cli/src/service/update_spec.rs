//! Applies the flags of `service update` to the spec that the daemon has sent.
//!
//! The spec stays the JSON that it was, so that fields which this client does not know survive; only
//! the parts that a flag changes are converted. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use wsw_api::labels::PUBLISH;
use wsw_engine_types::{
    Map,
    mount::Mount,
    network::Port,
    task::{GenericResource, Preference, Ulimit},
};

use super::options;
use crate::{
    args::{Matches, ulimit, values},
    errors::Error,
    json::text,
    request::{part, read},
    spec::{capabilities, environment, mounts, port_addresses},
};

/// Applies all flags except those whose names must be resolved (networks, secrets, configs, image).
pub fn change(spec: &mut Value, matches: &Matches) -> Result<(), Error> {
    if !spec["TaskTemplate"]["ContainerSpec"].is_object() {
        return Err(Error::plain(
            "the service runs no container: it cannot be updated",
        ));
    }
    map(spec, &["Labels"], matches, "label");
    container(&mut spec["TaskTemplate"]["ContainerSpec"], matches)?;
    task(&mut spec["TaskTemplate"], matches)?;
    if let Some(replicas) = matches.uint("replicas") {
        if !spec["Mode"]["Replicated"].is_object() {
            return Err(Error::plain(
                "replicas can only be used with replicated mode",
            ));
        }
        spec["Mode"]["Replicated"]["Replicas"] = json!(replicas);
    }
    for (which, key, flags) in [
        ("update", "UpdateConfig", &options::UPDATE_FLAGS),
        ("rollback", "RollbackConfig", &options::ROLLBACK_FLAGS),
    ] {
        if matches.any_changed(flags) {
            let mut config = read(&spec[key])?.unwrap_or_else(options::default_update_config);
            options::change_update_config(&mut config, matches, which);
            spec[key] = part(&config);
        }
    }
    if let Some(mode) = matches.text("endpoint-mode") {
        spec["EndpointSpec"]["Mode"] = json!(mode);
    }
    if matches.any_changed(&["publish-add", "publish-rm"]) {
        let current = read(&spec["EndpointSpec"]["Ports"])?.unwrap_or_default();
        let ports = published(current, matches)?;
        let mut labels = read(&spec["Labels"])?.unwrap_or_default();
        change_addresses(&ports, &mut labels, matches)?;
        spec["EndpointSpec"]["Ports"] = part(&ports);
        if !labels.is_empty() || spec["Labels"].is_object() {
            spec["Labels"] = part(&labels);
        }
    }
    let task = &mut spec["TaskTemplate"];
    prune(&mut task["ContainerSpec"]);
    for key in ["Limits", "Reservations"] {
        let resources = task.get_mut("Resources");
        if let Some(amounts) = resources.and_then(|resources| resources.get_mut(key)) {
            prune(amounts);
        }
    }
    Ok(())
}

/// Removes empty fields, so that undoing a change restores the original spec. Pointers in docker's
/// type stay, whatever their value.
fn prune(value: &mut Value) {
    const POINTERS: [&str; 4] = ["Init", "DNSConfig", "StopGracePeriod", "Privileges"];
    let Some(map) = value.as_object_mut() else {
        return;
    };
    map.retain(|key, value| {
        let empty = match value {
            Value::Null => true,
            Value::Bool(on) => !*on,
            Value::Number(number) => number.as_f64() == Some(0.0),
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(map) => map.is_empty(),
        };
        !empty || (POINTERS.contains(&key.as_str()) && !value.is_null())
    });
}

fn at<'a>(value: &'a mut Value, path: &[&str]) -> &'a mut Value {
    path.iter().fold(value, |value, key| &mut value[*key])
}

/// Applies `--X-add key=value` and `--X-rm key` to a map of texts.
fn map(value: &mut Value, path: &[&str], matches: &Matches, name: &str) {
    let (added, removed) = (
        matches.list(&format!("{name}-add")),
        matches.list(&format!("{name}-rm")),
    );
    if added.is_empty() && removed.is_empty() {
        return;
    }
    let slot = at(value, path);
    if !slot.is_object() {
        *slot = json!({});
    }
    let Some(slot) = slot.as_object_mut() else {
        return;
    };
    for key in removed {
        slot.remove(key.split('=').next().unwrap_or_default());
    }
    let added = values::pairs(added).into_iter();
    slot.extend(added.map(|(key, value)| (key, Value::from(value))));
}

fn strings(value: &Value) -> Vec<String> {
    value
        .as_array()
        .into_iter()
        .flatten()
        .map(|item| text(item).to_owned())
        .collect()
}

/// Applies `--X-add` and `--X-rm` to a list of texts and sorts it.
fn sorted(value: &mut Value, path: &[&str], matches: &Matches, name: &str, unique: bool) {
    let (add, remove) = (format!("{name}-add"), format!("{name}-rm"));
    if !matches.any_changed(&[&add, &remove]) {
        return;
    }
    let slot = at(value, path);
    let mut list = strings(slot);
    list.extend_from_slice(matches.list(&add));
    let removed: BTreeSet<&String> = matches.list(&remove).iter().collect();
    list.retain(|item| !removed.contains(item));
    list.sort();
    if unique {
        list.dedup();
    }
    *slot = json!(list);
}

fn container(container: &mut Value, matches: &Matches) -> Result<(), Error> {
    map(container, &["Labels"], matches, "container-label");
    map(container, &["Sysctls"], matches, "sysctl");
    for (flag, key) in [
        ("workdir", "Dir"),
        ("user", "User"),
        ("hostname", "Hostname"),
        ("isolation", "Isolation"),
        ("stop-signal", "StopSignal"),
    ] {
        if let Some(given) = matches.text(flag) {
            container[key] = json!(given);
        }
    }
    for (flag, key) in [("args", "Args"), ("entrypoint", "Command")] {
        if let Some(words) = matches.words(flag) {
            container[key] = json!(words);
        }
    }
    for (flag, key) in [("init", "Init"), ("tty", "TTY"), ("read-only", "ReadOnly")] {
        if matches.changed(flag) {
            container[key] = json!(matches.on(flag));
        }
    }
    if let Some(nanos) = matches.nanos("stop-grace-period") {
        container["StopGracePeriod"] = json!(nanos);
    }
    if let Some(score) = matches.int("oom-score-adj") {
        container["OomScoreAdj"] = json!(score);
    }
    environment(container, matches);
    mount_list(container, matches)?;
    ulimits(container, matches)?;
    sorted(container, &["Groups"], matches, "group", false);
    for (name, key) in [
        ("dns", "Nameservers"),
        ("dns-search", "Search"),
        ("dns-option", "Options"),
    ] {
        sorted(container, &["DNSConfig", key], matches, name, true);
    }
    hosts(container, matches);
    health(container, matches)?;
    if matches.any_changed(&["cap-add", "cap-drop"]) {
        let (add, drop) = (
            strings(&container["CapabilityAdd"]),
            strings(&container["CapabilityDrop"]),
        );
        let (add, drop) = capabilities::updated(
            &add,
            &drop,
            matches.list("cap-add"),
            matches.list("cap-drop"),
        );
        (container["CapabilityAdd"], container["CapabilityDrop"]) = (json!(add), json!(drop));
    }
    Ok(())
}

fn environment(container: &mut Value, matches: &Matches) {
    if matches.any_changed(&["env-add", "env-rm"]) {
        container["Env"] = json!(environment::changed(
            strings(&container["Env"]),
            matches.list("env-rm"),
            matches.list("env-add")
        ));
    }
}

fn mount_list(container: &mut Value, matches: &Matches) -> Result<(), Error> {
    if !matches.any_changed(&["mount-add", "mount-rm"]) {
        return Ok(());
    }
    let target = |mount: &Mount| mount.target.clone().unwrap_or_default();
    let mut by_target: BTreeMap<String, Mount> = BTreeMap::new();
    for mount in options::parsed(matches.list("mount-add"), mounts::parse)? {
        if by_target.insert(target(&mount), mount).is_some() {
            return Err(Error::plain("duplicate mount target"));
        }
    }
    let current: Vec<Mount> = read(&container["Mounts"])?.unwrap_or_default();
    for mount in current {
        by_target.entry(target(&mount)).or_insert(mount);
    }
    for target in matches.list("mount-rm") {
        by_target.remove(target);
    }
    let mut list: Vec<Mount> = by_target.into_values().collect();
    list.sort_by_key(|mount| (mount.source.clone().unwrap_or_default(), target(mount)));
    container["Mounts"] = part(&list);
    Ok(())
}

fn ulimits(container: &mut Value, matches: &Matches) -> Result<(), Error> {
    if !matches.any_changed(&["ulimit-add", "ulimit-rm"]) {
        return Ok(());
    }
    let name = |limit: &Ulimit| limit.name.clone().unwrap_or_default();
    let current: Vec<Ulimit> = read(&container["Ulimits"])?.unwrap_or_default();
    let added = matches
        .list("ulimit-add")
        .iter()
        .filter_map(|limit| ulimit::parse(limit).ok());
    let removed: BTreeSet<&str> = matches
        .list("ulimit-rm")
        .iter()
        .map(|name| name.split('=').next().unwrap_or_default())
        .collect();
    let kept = current
        .into_iter()
        .filter(|limit| !removed.contains(name(limit).as_str()));
    let by_name: BTreeMap<String, Ulimit> = kept
        .chain(added)
        .map(|limit| (name(&limit), limit))
        .collect();
    let list: Vec<Ulimit> = by_name.into_values().collect();
    container["Ulimits"] = part(&list);
    Ok(())
}

/// Changes the hosts and keeps their order, because the first entry of a name counts.
fn hosts(container: &mut Value, matches: &Matches) {
    if !matches.any_changed(&["host-add", "host-rm"]) {
        return;
    }
    let mut list: Vec<String> = Vec::new();
    // A name without an address removes all entries of the name.
    let removed: BTreeSet<(&str, &str)> = matches
        .list("host-rm")
        .iter()
        .map(|removed| removed.split_once(':').unwrap_or((removed, "")))
        .collect();
    for entry in strings(&container["Hosts"]) {
        let mut words = entry.split_whitespace();
        let Some(address) = words.next() else {
            continue;
        };
        let names: Vec<&str> = words
            .filter(|name| !removed.contains(&(name, "")) && !removed.contains(&(name, address)))
            .collect();
        if !names.is_empty() {
            list.push(format!("{address} {}", names.join(" ")));
        }
    }
    list.extend(options::hosts(matches.list("host-add")));
    let mut seen = BTreeSet::new();
    list.retain(|entry| seen.insert(entry.clone()));
    container["Hosts"] = json!(list);
}

fn health(container: &mut Value, matches: &Matches) -> Result<(), Error> {
    let any = matches.any_changed(&options::HEALTH_FLAGS);
    if matches.on("no-healthcheck") {
        if any {
            return Err(Error::plain(
                "--no-healthcheck conflicts with --health-* options",
            ));
        }
        container["Healthcheck"] = part(&options::no_health_check());
        return Ok(());
    }
    if !any {
        return Ok(());
    }
    let check = &mut container["Healthcheck"];
    if !check.is_object() {
        *check = json!({});
    }
    if check["Test"][0] == json!("NONE") {
        check["Test"] = Value::Null;
    }
    for (flag, key) in [
        ("health-interval", "Interval"),
        ("health-timeout", "Timeout"),
        ("health-start-period", "StartPeriod"),
        ("health-start-interval", "StartInterval"),
    ] {
        if let Some(nanos) = matches.nanos(flag) {
            check[key] = json!(nanos);
        }
    }
    if let Some(retries) = matches.int("health-retries") {
        check["Retries"] = json!(retries);
    }
    if let Some(command) = matches.text("health-cmd") {
        check["Test"] = if command.is_empty() {
            Value::Null
        } else {
            json!(["CMD-SHELL", command])
        };
    }
    Ok(())
}

fn task(task: &mut Value, matches: &Matches) -> Result<(), Error> {
    for (flag, part, key) in [
        ("limit-cpu", "Limits", "NanoCPUs"),
        ("reserve-cpu", "Reservations", "NanoCPUs"),
    ] {
        if let Some(cpus) = matches.cpus(flag) {
            task["Resources"][part][key] = json!(cpus);
        }
    }
    for (flag, part) in [
        ("limit-memory", "Limits"),
        ("reserve-memory", "Reservations"),
    ] {
        if let Some(bytes) = matches.bytes(flag) {
            task["Resources"][part]["MemoryBytes"] = json!(bytes);
        }
    }
    if let Some(pids) = matches.int("limit-pids") {
        task["Resources"]["Limits"]["Pids"] = json!(pids);
    }
    generic_resources(task, matches)?;
    if matches.any_changed(&options::RESTART_FLAGS) {
        let current = read(&task["RestartPolicy"])?;
        let mut policy = current.unwrap_or_else(options::default_restart_policy);
        options::change_restart_policy(&mut policy, matches);
        task["RestartPolicy"] = part(&policy);
    }
    sorted(
        task,
        &["Placement", "Constraints"],
        matches,
        "constraint",
        false,
    );
    if matches.any_changed(&["placement-pref-add", "placement-pref-rm"]) {
        let current = read(&task["Placement"]["Preferences"])?;
        let mut list: Vec<Preference> = current.unwrap_or_default();
        let removed = options::preferences(matches.list("placement-pref-rm"));
        list.retain(|preference| !removed.contains(preference));
        list.extend(options::preferences(matches.list("placement-pref-add")));
        task["Placement"]["Preferences"] = part(&list);
    }
    if let Some(most) = matches.uint("replicas-max-per-node") {
        task["Placement"]["MaxReplicas"] = json!(most);
    }
    if let Some(driver) = options::log_driver(matches) {
        task["LogDriver"] = part(&driver);
    }
    if matches.on("force") {
        task["ForceUpdate"] = json!(task["ForceUpdate"].as_u64().unwrap_or(0) + 1);
    }
    Ok(())
}

fn generic_resources(task: &mut Value, matches: &Matches) -> Result<(), Error> {
    if !matches.any_changed(&["generic-resource-add", "generic-resource-rm"]) {
        return Ok(());
    }
    let kind = |resource: &GenericResource| {
        let discrete = resource.discrete.as_ref();
        discrete
            .and_then(|resource| resource.kind.clone())
            .unwrap_or_default()
    };
    let current = read(&task["Resources"]["Reservations"]["GenericResources"])?;
    let current: Vec<GenericResource> = current.unwrap_or_default();
    let added = options::generic_resources(matches.list("generic-resource-add"))?;
    let mut by_kind: BTreeMap<String, GenericResource> = current
        .into_iter()
        .chain(added)
        .map(|resource| (kind(&resource), resource))
        .collect();
    for name in matches.list("generic-resource-rm") {
        if by_kind.remove(name).is_none() {
            return Err(Error::Plain(format!(
                "could not find generic-resource `{name}` to remove it"
            )));
        }
    }
    let list: Vec<GenericResource> = by_kind.into_values().collect();
    task["Resources"]["Reservations"]["GenericResources"] = part(&list);
    Ok(())
}

/// Applies `--publish-rm` (by target port) and `--publish-add`.
fn published(current: Vec<Port>, matches: &Matches) -> Result<Vec<Port>, Error> {
    let or = |text: &Option<String>, default: &str| match text.as_deref() {
        None | Some("") => default.to_owned(),
        Some(text) => text.to_owned(),
    };
    let identity = |port: &Port| {
        format!(
            "{}:{}/{}/{}",
            port.published.unwrap_or(0),
            port.target.unwrap_or(0),
            or(&port.protocol, ""),
            or(&port.mode, "")
        )
    };
    let target = |port: &Port| {
        (
            port.target.unwrap_or(0),
            or(&port.protocol, "tcp"),
            or(&port.mode, "ingress"),
        )
    };
    let removed = options::published(matches.list("publish-rm"))?;
    let removed: BTreeSet<_> = removed.iter().map(|it| target(&it.port)).collect();
    let before: BTreeMap<String, Port> = current
        .into_iter()
        .map(|port| (identity(&port), port))
        .collect();
    let added = options::published(matches.list("publish-add"))?;
    let added = port_addresses::ports(&added).into_iter();
    let added = added.filter(|port| !before.contains_key(&identity(port)));
    let kept = before
        .values()
        .filter(|port| !removed.contains(&target(port)));
    let mut list: Vec<Port> = kept.cloned().chain(added).collect();
    list.sort_by_key(identity);
    Ok(list)
}

/// Gives the ports of `--publish-add` their addresses, and removes those of ports that are gone. A port that is
/// added again without an address keeps the ones that it has.
fn change_addresses(ports: &[Port], labels: &mut Map, matches: &Matches) -> Result<(), Error> {
    let refused = |why: String| Error::Plain(format!("--publish-add: {why}"));
    let added = options::published(matches.list("publish-add"))?;
    let mut given: Map = values::pairs(matches.list("label-add"));
    given.retain(|name, _| name.starts_with(PUBLISH));
    let typed = given.clone();
    port_addresses::add_labels(&added, &mut given).map_err(refused)?;

    for port in ports
        .iter()
        .filter(|port| added.iter().all(|it| it.port != **port))
    {
        let name = port_addresses::label(port);
        let is_changed = given
            .get(&name)
            .is_some_and(|new| labels.get(&name) != Some(new));
        if is_changed {
            let number = name.trim_start_matches(PUBLISH);
            return Err(refused(format!(
                "all uses of port {number} need the same addresses"
            )));
        }
    }

    // The daemon refuses a label that was typed for no port.
    let used: BTreeSet<String> = ports.iter().map(port_addresses::label).collect();
    labels.retain(|name, _| {
        !name.starts_with(PUBLISH) || used.contains(name) || typed.contains_key(name)
    });
    labels.extend(given);
    Ok(())
}

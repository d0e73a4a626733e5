//! One service of a project: its process, resources, dependencies and lifecycle.

use serde_json::{Value, json};
use wsw_api::{
    hooks::Hook,
    labels::{self, AFTER, PLACEMENT, POST_START, PRE_STOP},
};
use wsw_engine_types::{Platform, release::ReleasedService};

use super::{
    Moved, Translation,
    differences::{WITHOUT_EFFECT, refuse_restrictions},
    host, routes,
    together::JOINS,
};
use crate::{
    compose::{
        convert::{self, Namespace},
        depends_on::CONDITIONS,
        project::{entries, items, take, texts},
    },
    payload,
};

/// Keys that mean the same in a stack file.
const SAME: &[&str] = &[
    "cap_add",
    "cap_drop",
    "command",
    "deploy/endpoint_mode",
    "deploy/labels",
    "deploy/mode",
    "deploy/placement/constraints",
    "deploy/placement/max_replicas_per_node",
    "deploy/placement/preferences",
    "deploy/replicas",
    "deploy/resources/limits/memory",
    "deploy/resources/limits/pids",
    "deploy/resources/reservations/generic_resources",
    "deploy/resources/reservations/memory",
    "deploy/restart_policy",
    "deploy/rollback_config",
    "deploy/update_config",
    "dns",
    "dns_opt",
    "dns_search",
    "entrypoint",
    "group_add",
    "healthcheck",
    "hostname",
    "image",
    "init",
    "isolation",
    "logging",
    "oom_score_adj",
    "read_only",
    "stdin_open",
    "stop_grace_period",
    "stop_signal",
    "sysctls",
    "tty",
    "ulimits",
    "user",
    "working_dir",
];

impl Translation<'_> {
    pub(super) fn service(
        &mut self,
        key: &str,
        service: &Value,
    ) -> Result<ReleasedService, String> {
        let mut moved = Moved::new(format!("services.{key}"), service);
        self.note_differences(key, service);
        self.joins(key, &mut moved)?;
        let donors = self.volumes_from(key, &mut moved)?;
        moved.keep(SAME);
        moved.take("profiles");
        refuse_restrictions(&mut moved)?;
        self.without_effect(&mut moved, WITHOUT_EFFECT);
        process(&mut moved)?;
        hooks(&mut moved)?;
        resources(&mut moved);
        self.payloads(&mut moved)?;
        let platform = moved.take_text("platform");
        moved.take("build");
        let image = self.image(key)?;
        if moved.from["pull_policy"] == "never" {
            self.never_pulled.insert(image.clone());
        }
        moved.to["image"] = image.into();
        let pull = pull_policy(&mut moved)?;
        self.dependencies(&mut moved)?;
        self.networks(key, &mut moved)?;
        self.name_payloads(moved.to.pointer_mut("/deploy/labels"));
        self.mounts(&mut moved)?;
        let seccomp = host::options(&mut moved, &self.project.directory)?;
        let [update_overlaps, rollback_overlaps] = ["update_config", "rollback_config"]
            .map(|config| (moved.to["deploy"][config]["order"] == "start-first").then_some(true));
        self.lifecycle(key, &mut moved);
        let service = moved.finish()?;
        let (namespace, name) = (Namespace(&self.project.name), self.short_name(key));
        let converted = convert::spec(namespace, &name, &service, &self.config);
        let (mut spec, references) = converted.map_err(|why| format!("services.{key}: {why}"))?;
        self.config["services"][key] = service;
        let task = spec.task.get_or_insert_default();
        task.placement.get_or_insert_default().platforms =
            platform.map(|it| vec![platform_of(&it)]);
        let container = task.container.get_or_insert_default();
        container.privileges.get_or_insert_default().seccomp = seccomp;
        payload::reference::attach(container, references.secrets, references.configs);
        Ok(ReleasedService {
            spec: Some(spec),
            pull: Some(pull),
            update_overlaps,
            rollback_overlaps,
            volumes_from: Some(donors).filter(|it| !it.is_empty()),
            ..ReleasedService::default()
        })
    }

    fn dependencies(&mut self, service: &mut Moved) -> Result<(), String> {
        let mut after = Vec::new();
        for (name, dependency) in entries(&take(&mut service.from, "depends_on")) {
            let mut moved = Moved::new(format!("{}.depends_on.{name}", service.field), dependency);
            let found = CONDITIONS.iter().find(|it| dependency["condition"] == it.0);
            let valid = || format!("use {}", CONDITIONS.map(|it| it.0).join(", "));
            let (_, condition) = found.ok_or_else(|| moved.refused("condition", &valid()))?;
            // Only a service that is not required can be missing.
            if self.project.model["services"].get(name).is_some() {
                after.push(format!("{}:{condition}", self.short_name(name)));
            }
            // These keys imply it, and a task follows the one that it joins.
            let joined = format!("service:{}", self.full_name(name));
            if service.from["links"].is_null() && !JOINS.iter().any(|it| service.from[it] == joined)
            {
                self.without_effect(&mut moved, &["restart"]);
            }
        }
        if !after.is_empty() {
            service.default(&format!("deploy/labels/{AFTER}"), after.join(", "));
        }
        Ok(())
    }

    /// Chooses the mode, the restart policy and the order of updates.
    fn lifecycle(&self, key: &str, service: &mut Moved) {
        if self.relations.awaited.contains(key) {
            let mode = service.at("deploy/mode");
            *mode = json!(match mode.as_str() {
                Some("global" | "global-job") => "global-job",
                _ => "replicated-job",
            });
        }
        let is_job = service.to["deploy"]["mode"]
            .as_str()
            .is_some_and(|it| it.ends_with("-job"));
        match service.take_text("restart").as_deref() {
            None if !is_job => {}
            None | Some("no" | "false") => {
                service.default("deploy/restart_policy", json!({"condition": "none"}))
            }
            Some(restart) => service.to["restart"] = restart.into(),
        }
        // Compose also takes the words of `restart` here.
        if let Some(condition) = service.to.pointer_mut("/deploy/restart_policy/condition") {
            match condition.as_str() {
                Some("always" | "unless-stopped") => *condition = "any".into(),
                Some("no") => *condition = "none".into(),
                _ => {}
            }
        }
        // Two tasks at a time could damage files, or would wait for each other's port or node. The daemon
        // adds the data that only it knows of, such as the volumes of an image.
        let is_alone = items(&service.to["volumes"])
            .any(|it| it["type"] != "tmpfs" && it["read_only"] != true && !it["source"].is_null())
            || items(&service.to["ports"]).any(|it| it["mode"] == "host")
            || self.relations.is_joined(key)
            || service.to["network_mode"] == convert::HOST_MODE
            || service.to["deploy"]["placement"]["max_replicas_per_node"].is_number()
            || service.to["labels"][wsw_api::labels::DEVICES].is_string();
        if !is_job && !is_alone {
            service.default("deploy/update_config/order", "start-first");
            service.default("deploy/rollback_config/order", "start-first");
        }
    }
}

fn process(service: &mut Moved) -> Result<(), String> {
    for (name, value) in entries(&take(&mut service.from, "environment")) {
        // A name without a value removes the variable of the image.
        service.to["environment"][name] = value.as_str().map(literal).into();
    }
    for (name, value) in entries(&take(&mut service.from, "labels")) {
        // Compose has one kind of labels, and a swarm's services are found by their own.
        let is_of_service = labels::is_of_service(name);
        if is_of_service || routes::is_routing(name) {
            let own = &mut service.at("deploy/labels")[name];
            if !own.is_null() && own != value {
                return Err(service.refused("labels", &routes::twice(name)));
            }
            *own = value.clone();
        }
        if !is_of_service {
            service.to["labels"][name] = value.clone();
        }
    }
    if let Some(hosts) = service.take("extra_hosts") {
        service.to["extra_hosts"] = items(&hosts)
            .filter_map(|it| Some(it.as_str()?.replacen('=', ":", 1)))
            .collect();
    }
    if service.to["healthcheck"]["disable"] == true {
        take(&mut service.to, "healthcheck/test");
    }
    if let Some(strategy) = service.take("deploy/placement/x-strategy") {
        service.default(&format!("deploy/labels/{PLACEMENT}"), strategy);
    }
    if service.to["entrypoint"] == json!([]) {
        service.to["entrypoint"] = json!([""]);
    }
    Ok(())
}

fn hooks(service: &mut Moved) -> Result<(), String> {
    for (key, label) in [("post_start", POST_START), ("pre_stop", PRE_STOP)] {
        let mut all = Vec::new();
        for hook in items(&take(&mut service.from, key)) {
            let text = |key: &str| hook[key].as_str().unwrap_or_default().to_owned();
            let variables = entries(&hook["environment"]);
            all.push(Hook {
                command: texts(&hook["command"]).map(str::to_owned).collect(),
                user: text("user"),
                privileged: hook["privileged"] == true,
                working_dir: text("working_dir"),
                environment: variables
                    .filter_map(|(name, it)| Some((name.clone(), it.as_str()?.to_owned())))
                    .collect(),
            });
        }
        if all.iter().any(|hook| hook.command.is_empty()) {
            return Err(service.refused(key, "each item needs a command"));
        }
        if !all.is_empty() {
            service.label(key, label, &json!(all).to_string())?;
        }
    }
    Ok(())
}

/// Keeps braces as they are, except in a value with Swarm's placeholders.
fn literal(value: &str) -> String {
    let has_placeholder = value.split("{{").skip(1).any(|it| {
        let inner = it.split("}}").next().unwrap_or_default();
        [".Service.", ".Node.", ".Task."]
            .iter()
            .any(|field| inner.contains(field))
    });
    match has_placeholder {
        true => value.to_owned(),
        false => value.replace("{{", "{{\"{{\"}}"),
    }
}

fn resources(service: &mut Moved) {
    let period = service
        .take("cpu_period")
        .and_then(|it| it.as_f64())
        .unwrap_or(100_000.0);
    let quota = service
        .take("cpu_quota")
        .and_then(|it| it.as_f64())
        .filter(|it| *it > 0.0);
    for (path, cpus) in [
        ("limits", service.take("deploy/resources/limits/cpus")),
        ("limits", service.take("cpus")),
        ("limits", quota.map(|quota| json!(quota / period))),
        (
            "reservations",
            service.take("deploy/resources/reservations/cpus"),
        ),
    ] {
        if let Some(cpus) = cpus.and_then(|it| it.as_f64()) {
            service.default(
                &format!("deploy/resources/{path}/cpus"),
                format!("{cpus:.6}"),
            );
        }
    }
    for (key, path) in [
        ("mem_limit", "deploy/resources/limits/memory"),
        ("mem_reservation", "deploy/resources/reservations/memory"),
        ("pids_limit", "deploy/resources/limits/pids"),
        ("scale", "deploy/replicas"),
    ] {
        let value = take(&mut service.from, key);
        // -1 is no limit.
        if !value.is_null() && value != -1 {
            service.default(path, value);
        }
    }
}

/// Returns true if the registry is asked at each deployment.
fn pull_policy(service: &mut Moved) -> Result<bool, String> {
    service.take("pull_refresh_after");
    match service.take_text("pull_policy").as_deref() {
        None | Some("missing" | "if_not_present" | "build" | "never") => Ok(false),
        Some("always" | "refresh" | "daily" | "weekly") => Ok(true),
        Some(other) if other.starts_with("every_") => Ok(true),
        Some(_) => Err(service.refused("pull_policy", "use always, missing, never or build")),
    }
}

fn platform_of(text: &str) -> Platform {
    let mut parts = text.split('/').map(str::to_owned);
    Platform {
        os: parts.next(),
        architecture: parts.next(),
    }
}

//! `service run`: one task with the settings of a service, attached to the client.
//!
//! The task belongs to a service of its own, which this command removes. The node prepares it, and waits
//! for the client to attach and start it.

use std::time::Duration;

use wsw_api::{
    labels::{ALERT, ONE_OFF, POST_START, PRE_STOP, SCOPE},
    volume::NAMED,
};
use wsw_engine_types::{
    Created, Map,
    service::{Mode, Replicated, Service, ServiceSpec},
    task::{ContainerSpec, RestartPolicy, Task},
};

use super::options::no_health_check;
use crate::{
    Session,
    args::Matches,
    client::{escape, filters},
    container::attached::{self, AttachedClient},
    errors::Error,
    format::text::harmless,
    output,
    request::{body, set},
    spec::environment,
    terminal,
};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Characters of the service's name in that of its copy.
const NAME_CHARACTERS: usize = 52;

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    if matches.on("tty") && matches.on("interactive") && !terminal::stdin_is_terminal() {
        return Err(Error::plain("the input device is not a TTY"));
    }
    let client = &session.client;
    let path = format!("/services/{}", escape(&matches.args[0]));
    let service: Service = client.get(&path, &[]).await?;
    let mut running = tasks(&session, service.id()).await?;
    running.retain(|task| task.status().state() == "running");
    // The copy has the first slot, so the node of another one would lack the data that slots name.
    let mounts = service.spec().task().container().mounts();
    if mounts.iter().any(|it| it.source().contains(".Task.Slot")) {
        running.retain(|task| task.slot() <= 1);
    }
    let first = running.iter().min_by_key(|task| task.slot());
    let mut spec = copy(service.spec(), first.map(|task| task.node()));
    let task = spec.task.get_or_insert_default();
    apply_flags(task.container.get_or_insert_default(), &matches)?;
    let created: Created = client
        .post_with("/services/create", &[], &body(&spec), &[])
        .await?;
    let code = async {
        let task = tokio::select! {
            task = prepared(&session, created.id()) => task?,
            _ = tokio::signal::ctrl_c() => return Err(Error::Silent(130)),
        };
        let attached = AttachedClient {
            id: &format!("{}.1.{task}", spec.name()),
            stdin: matches.on("interactive"),
            stdout: true,
            stderr: true,
            tty: matches.on("tty"),
            proxies: true,
            auto_remove: false,
            detach_keys: terminal::keys(None),
        };
        attached.start(&session).await
    };
    let code = code.await;
    // A migration must not be cut off because its client has lost the connection.
    let all = match code {
        Ok(Some(_)) => Some(Vec::new()),
        _ => tasks(&session, created.id()).await.ok(),
    };
    if all.is_none_or(|all| all.iter().any(|task| task.status().state() == "running")) {
        let name = spec.name();
        output::warn(&format!(
            "The task may still run. See `wsw service logs {name}`; `wsw service rm {name}` ends it."
        ));
    } else {
        // The managers remove it otherwise.
        let _ = (client.delete(&format!("/services/{}", created.id()), &[])).await;
    }
    attached::result(code?)
}

async fn tasks(session: &Session, service: &str) -> Result<Vec<Task>, Error> {
    let query = [("filters", filters([("service", service)]))];
    session.client.get("/tasks", &query).await
}

/// Waits until the task can be started, and returns its ID.
async fn prepared(session: &Session, service: &str) -> Result<String, Error> {
    let mut shown = String::new();
    loop {
        if let Some(task) = tasks(session, service).await?.first() {
            let why = harmless(task.status().err());
            match task.status().state() {
                "starting" => return Ok(task.id().to_owned()),
                "failed" | "rejected" | "shutdown" | "orphaned" | "complete" => {
                    return Err(Error::Plain(format!("the task did not start: {why}")));
                }
                _ if why != shown && !why.is_empty() => output::warn(&format!("Waiting: {why}")),
                _ => {}
            }
            shown = why;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the spec of one task that nothing restarts, checks, or sends requests to. `node` is that of a
/// running task, whose files it is to see.
fn copy(original: &ServiceSpec, node: Option<&str>) -> ServiceSpec {
    let (name, mut task) = (original.name(), original.task().clone());
    let container = task.container.get_or_insert_default();
    container.healthcheck = Some(no_health_check());
    let labels = container.labels.get_or_insert_default();
    labels.retain(|key, _| ![POST_START, PRE_STOP].contains(&key.as_str()));
    labels.retain(|key, _| !key.starts_with("traefik."));
    labels.insert(ONE_OFF.into(), name.into());
    // As with Compose, the anonymous volumes are new ones.
    let mounts = container.mounts.get_or_insert_default();
    for mount in mounts
        .iter_mut()
        .filter(|it| it.volume().labels().contains_key(NAMED))
    {
        (mount.source, mount.volume) = (None, None);
    }
    for source in mounts.iter_mut().filter_map(|it| it.source.as_mut()) {
        *source = source.replace("{{.Service.Name}}", name);
    }
    let has_files = mounts.iter().any(|mount| !mount.source().is_empty());
    let placement = task.placement.get_or_insert_default();
    placement.max_replicas = None;
    let pin = node
        .filter(|_| has_files)
        .map(|id| format!("node.id=={id}"));
    placement.constraints.get_or_insert_default().extend(pin);
    task.resources.get_or_insert_default().reservations = None;
    task.restart = Some(RestartPolicy {
        condition: Some("none".into()),
        ..RestartPolicy::default()
    });
    for network in task.networks.iter_mut().flatten() {
        network.aliases = None;
    }
    let mut labels = Map::from([(ALERT.into(), "off".into())]);
    // One replica would claim the volumes that each node has for itself.
    let is_single = original.mode().replicated().replicas() == 1;
    let scope = original.labels().get(SCOPE).map(String::as_str);
    let scope = scope.or((!is_single).then_some("node"));
    labels.extend(scope.map(|it| (SCOPE.into(), it.into())));
    let short: String = name.chars().take(NAME_CHARACTERS).collect();
    ServiceSpec {
        name: Some(format!("{short}-run-{:06x}", rand::random::<u32>() >> 8)),
        labels: Some(labels),
        task: Some(task),
        mode: Some(Mode {
            replicated: Some(Replicated { replicas: Some(1) }),
            ..Mode::default()
        }),
        ..ServiceSpec::default()
    }
}

fn apply_flags(container: &mut ContainerSpec, matches: &Matches) -> Result<(), Error> {
    let command = set(matches.args[1..].to_vec());
    if let Some(entrypoint) = matches
        .text("entrypoint")
        .filter(|_| matches.changed("entrypoint"))
    {
        (container.command, container.args) = (Some(vec![entrypoint.to_owned()]), None);
    }
    container.args = command.or(container.args.take());
    let own = container.env.take().unwrap_or_default();
    container.env = set(environment::changed(
        own,
        &[],
        &environment::given(matches)?,
    ));
    for (flag, field) in [
        ("user", &mut container.user),
        ("workdir", &mut container.dir),
    ] {
        *field = set(matches.text_or(flag, "").to_owned()).or(field.take());
    }
    container.tty = Some(matches.on("tty"));
    container.open_stdin = Some(matches.on("interactive"));
    Ok(())
}

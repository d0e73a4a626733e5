//! Containers of the in-memory backend: addresses, health and commands of a Linux image's tasks.

use super::{DIGEST, Fixture, NODE, NOW, image};
use async_trait::async_trait;
use std::net::Ipv4Addr;
use std::sync::Arc;
use wsw_api::event::{Event, TaskEvent, What};
use wsw_api::exec::{Command, NO_SHELL, Status};
use wsw_api::health::{Health, HealthConfig, Probe, State};
use wsw_api::network::{Bridge, BridgeInterface};
use wsw_api::overlay::Attachment;
use wsw_api::sandbox::Sandbox;
use wsw_api::spec::Platform;
use wsw_api::time::SECOND;
use wsw_api::{Error, Result, Task, TaskId, Template};
use wsw_dockerapi::backend::{Backend, ExecStore, ExecStreams};
use wsw_dockerapi::image_store::Image;
use wsw_dockerapi::task_event;
use wsw_planner::Store;

const HOUR: u64 = 3_600 * SECOND;
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 128, 0, 1);
/// Process of every container.
const PID: u32 = 42;

impl Fixture {
    /// Creates a node outside a swarm whose only image is a Linux one with all optional settings.
    pub fn with_containers() -> Arc<Self> {
        let fixture = Self::inactive();
        {
            let mut state = fixture.state.lock();
            state.containers = true;
            state.images = vec![Image {
                platform: Platform {
                    os: "linux".into(),
                    architecture: "amd64".into(),
                },
                wasm_kind: None,
                entrypoint: vec!["tail".into()],
                cmd: vec!["-f".into(), "/dev/null".into()],
                labels: [("x".to_owned(), "y".to_owned())].into(),
                working_dir: "/bin".into(),
                diff_ids: vec![DIGEST.into()],
                user: "0".into(),
                stop_signal: "SIGKILL".into(),
                volumes: vec!["/state".into()],
                exposed_ports: vec!["80/tcp".into()],
                on_build: vec!["RUN true".into()],
                healthcheck: Some(HealthConfig {
                    test: vec!["NONE".into()],
                    ..HealthConfig::default()
                }),
                comment: "imported".into(),
                docker_version: "28.5.2".into(),
                tagged_at: Some(NOW),
                ..image()
            }];
        }
        fixture
    }
}

pub fn sandbox(task: TaskId, networks: Vec<Attachment>) -> Sandbox {
    Sandbox {
        bridge: Some(BridgeInterface {
            address: Ipv4Addr::new(10, 128, 0, 2),
            prefix: 22,
            gateway: GATEWAY,
        }),
        networks,
        namespace: format!("/run/wsw/oci/n/{task}"),
        bundle: format!("/run/wsw/oci/b/{task}"),
        writable: format!("/var/lib/wsw/containers/{task}"),
        apparmor: String::new(),
        ipv6: Default::default(),
    }
}

pub fn bridge() -> Bridge {
    Bridge {
        name: "wsw0".into(),
        subnet: "10.128.0.0/22".into(),
        gateway: GATEWAY,
        ipv6: None,
        mtu: None,
    }
}

/// Returns a root certificate in PEM, a valid one where certificates are parsed.
pub fn root(is_real: bool) -> String {
    if is_real {
        rcgen::generate_simple_self_signed(vec!["swarm-ca".into()])
            .unwrap()
            .cert
            .pem()
    } else {
        "PEM\n".into()
    }
}

/// Creates the event of a container's start.
pub fn started(template: &Arc<Template>, task: TaskId) -> Event {
    let (service, template) = (template.service, Some(Arc::clone(template)));
    task_event(&TaskEvent {
        at: NOW,
        task,
        service,
        slot: 1,
        node: NODE,
        template,
        what: What::Started,
    })
}

/// Returns one successful probe for a task with a check, unless the check's interval is too long.
pub fn health(store: &Store, task: &Task) -> Option<Health> {
    let check = store
        .template(&task.service, task.template)?
        .spec
        .container
        .healthcheck
        .clone()?;
    let probe = Probe {
        start: NOW,
        end: NOW,
        code: 0,
        output: String::new(),
    };
    (check.is_check() && check.interval < HOUR).then(|| Health {
        state: State::Healthy,
        failing: 0,
        log: [probe].into(),
    })
}

#[async_trait]
impl ExecStore for Fixture {
    async fn exec_create(&self, task: TaskId, command: Command) -> Result<String> {
        let mut state = self.state.lock();
        if !state.containers {
            return Err(Error::unimplemented(NO_SHELL));
        }
        let id = format!("{:064x}", state.commands.len() + 1);
        state.commands.insert(id.clone(), (task, command));
        Ok(id)
    }

    fn execs_of(&self, task: TaskId) -> Vec<String> {
        if self.task(task).is_none_or(|found| !found.is_running()) {
            return Vec::new();
        }
        let state = self.state.lock();
        let own = state.commands.iter().filter(|(_, (of, _))| *of == task);
        own.map(|(id, _)| id.clone()).collect()
    }

    async fn pids_of(&self, _task: TaskId) -> Result<Option<Vec<u32>>> {
        let has_processes = self.state.lock().containers;
        Ok(has_processes.then(|| vec![PID]))
    }

    async fn ps(&self, _words: &[String]) -> Result<String> {
        Ok(format!("UID PID CMD\nroot {PID} tail -f /dev/null\n"))
    }

    async fn attach(&self, task: TaskId, _input: bool) -> Result<Option<ExecStreams>> {
        Ok(self.attach_standalone(task))
    }

    fn exec_status(&self, exec: &str) -> Result<Status> {
        let known = self.state.lock().commands.get(exec).cloned();
        let (task, command) =
            known.ok_or_else(|| Error::not_found(format!("No such exec instance: {exec}")))?;
        Ok(Status {
            task,
            command,
            running: false,
            pid: 0,
            code: None,
        })
    }
}

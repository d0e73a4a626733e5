//! Reads the settings of a task from its bundle: `config.json` (OCI runtime spec) with its
//! annotations.
//!
//! Owns: the set of supported settings.
//! Invariant: an unsupported setting is rejected by name and never ignored, so no task runs with
//! less than it requested.
//! Never: writes `exit.json`; the log writer does.

mod application;
mod directories;
mod limits;
mod workdir;

use crate::{
    cpu::CpuLimit,
    net::NetSpec,
    preopens::{self, Preopens},
};
use application::Application;
use directories::{assign, directories};
use oci_spec::runtime::Spec;
use std::{
    collections::HashMap,
    io,
    path::{Path, PathBuf},
    time::Duration,
};
use wsw_api::{
    application::Component,
    id::ServiceId,
    log::{LogLimits, MAX_LOG_FILES},
    outbound::Outbound,
    shim,
};

/// Program and limits of one task.
#[derive(Debug)]
pub struct TaskSpec {
    pub kind: shim::Kind,
    pub compiled: PathBuf,
    pub service: Option<ServiceId>,
    pub identity: Identity,
    pub memory: Option<u64>,
    pub cpu: Option<CpuLimit>,
    pub max_instances: u32,
    pub queue: u32,
    pub request_timeout: Duration,
    /// Requests that an instance serves; `None` for the default of its WASI version.
    pub reuse: Option<u32>,
    /// Configs, for `wasi:config`.
    pub configs: Vec<ConfigFile>,
    /// Secrets, which only Spin's variables read.
    pub secrets: Vec<ConfigFile>,
    pub keyvalue: Option<KeyValueStore>,
    /// Directories of the SQLite databases, and of `wasi:blobstore`.
    pub sqlite: Option<PathBuf>,
    pub blobstore: Option<PathBuf>,
    pub application: Option<Application>,
    pub trusted_proxies: shim::Ranges,
    /// Size and number of its log files.
    pub log: LogLimits,
    pub net: NetSpec,
}

impl TaskSpec {
    /// What the manifest says about a component; none if the task is a single program.
    pub fn manifest(&self, component: usize) -> Option<&Component> {
        self.application
            .as_ref()?
            .manifest
            .components
            .get(component)
    }

    pub fn identity_of(&self, component: usize) -> &Identity {
        let own = (self.application.as_ref()).and_then(|it| it.components.get(component));
        own.map_or(&self.identity, |(_, identity)| identity)
    }

    /// Compiled code of each component.
    pub fn artefacts(&self) -> Vec<&Path> {
        match &self.application {
            Some(application) => application
                .components
                .iter()
                .map(|(path, _)| &**path)
                .collect(),
            None => vec![&self.compiled],
        }
    }
}

/// Place of a task's key-value store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyValueStore {
    Volume(PathBuf),
    Swarm,
}

/// Arguments, environment and directories of a task, the same for all its instances.
#[derive(Debug, Default)]
pub struct Identity {
    pub args: Vec<String>,
    pub env: Vec<(String, String)>,
    pub cwd: Option<String>,
    pub directories: Preopens,
}

/// Config of a task: its name here, and its file on this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigFile {
    pub name: String,
    pub path: PathBuf,
}

/// Reason why a bundle was rejected.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{path}: {source}")]
    Read { path: String, source: io::Error },
    #[error("{path}: {source}")]
    Json {
        path: String,
        source: serde_json::Error,
    },
    #[error("config.json: {0} is missing")]
    Missing(&'static str),
    #[error("config.json: {field}: {reason}")]
    Refused {
        field: &'static str,
        reason: &'static str,
    },
    #[error(transparent)]
    Directory(#[from] preopens::Error),
    #[error("annotation {0}: unknown to this shim")]
    UnknownAnnotation(String),
    #[error("annotation {name}: {value:?} is not valid")]
    Annotation { name: &'static str, value: String },
}

/// Reads the bundle of a task.
pub fn read(bundle: &Path) -> Result<TaskSpec, Error> {
    let path = bundle.join("config.json");
    let name = || path.display().to_string();
    let bytes = std::fs::read(&path).map_err(|source| Error::Read {
        path: name(),
        source,
    })?;
    let spec: Spec = serde_json::from_slice(&bytes).map_err(|source| Error::Json {
        path: name(),
        source,
    })?;
    let mut task = interpret(&spec)?;
    let mut directories = assign(directories(&spec)?, &spec, &mut task)?;
    let cwd = task.identity.cwd.as_ref();
    let _open = cwd.and_then(|cwd| workdir::enter(&mut directories, cwd));
    match spec
        .annotations()
        .as_ref()
        .and_then(|all| all.get(shim::APPLICATION))
    {
        Some(text) => {
            task.application = Some(Application::read(text, &task.identity, &directories)?)
        }
        None => task.identity.directories = Preopens::open(directories)?,
    }
    Ok(task)
}

fn interpret(spec: &Spec) -> Result<TaskSpec, Error> {
    let none = HashMap::new();
    let annotations = spec.annotations().as_ref().unwrap_or(&none);
    if let Some(unknown) = annotations
        .keys()
        .find(|name| name.starts_with(shim::PREFIX) && !shim::ANNOTATIONS.contains(&name.as_str()))
    {
        return Err(Error::UnknownAnnotation(unknown.clone()));
    }
    let required = |name| annotations.get(name).ok_or(Error::Missing(name));
    let kind = read_annotation(shim::KIND, required(shim::KIND)?, shim::Kind::parse)?;
    let compiled = read_annotation(shim::COMPILED, required(shim::COMPILED)?, |text| {
        Some(PathBuf::from(text)).filter(|path| path.is_absolute())
    })?;
    let service = match kind {
        shim::Kind::Http => Some(read_annotation(
            shim::SERVICE,
            required(shim::SERVICE)?,
            |text| text.parse().ok(),
        )?),
        shim::Kind::Command | shim::Kind::Module => {
            optional(annotations, shim::SERVICE, |text| text.parse().ok())?
        }
    };
    let number = |name, default: u64| {
        annotations.get(name).map_or(Ok(default), |text| {
            read_annotation(name, text, |text| text.parse::<u64>().ok())
        })
    };
    let bounded = |name, low, default| {
        let value = number(name, u64::from(default))?;
        u32::try_from(value)
            .ok()
            .filter(|value| *value >= low)
            .ok_or_else(|| Error::Annotation {
                name,
                value: value.to_string(),
            })
    };
    let timeout = number(shim::REQUEST_TIMEOUT, shim::DEFAULT_REQUEST_TIMEOUT)?;
    if timeout == 0 {
        return Err(Error::Annotation {
            name: shim::REQUEST_TIMEOUT,
            value: "0".to_owned(),
        });
    }
    Ok(TaskSpec {
        kind,
        compiled,
        service,
        identity: identity(spec)?,
        memory: limits::memory(spec)?,
        cpu: limits::cpu(spec)?,
        max_instances: bounded(shim::MAX_INSTANCES, 1, shim::DEFAULT_MAX_INSTANCES)?,
        queue: bounded(shim::QUEUE, 0, shim::DEFAULT_QUEUE)?,
        request_timeout: Duration::from_nanos(timeout),
        reuse: optional(annotations, shim::REUSE, |text| {
            text.parse().ok().filter(|requests| *requests > 0)
        })?,
        configs: Vec::new(),
        secrets: Vec::new(),
        keyvalue: annotations
            .get(shim::SWARM_STORE)
            .map(|_| KeyValueStore::Swarm),
        sqlite: None,
        blobstore: None,
        application: None,
        trusted_proxies: optional(annotations, shim::TRUSTED_PROXIES, shim::Ranges::parse)?
            .unwrap_or_default(),
        log: log(&number)?,
        net: net(annotations, service)?,
    })
}

fn log(number: &impl Fn(&'static str, u64) -> Result<u64, Error>) -> Result<LogLimits, Error> {
    let default = LogLimits::default();
    let max_size = number(shim::LOG_MAX_SIZE, default.max_size)?;
    let max_files = number(shim::LOG_MAX_FILES, default.max_files.into())?;
    let wrong = |name, value: u64| Error::Annotation {
        name,
        value: value.to_string(),
    };
    let files = u32::try_from(max_files)
        .ok()
        .filter(|files| *files <= MAX_LOG_FILES);
    let max_files = files.ok_or_else(|| wrong(shim::LOG_MAX_FILES, max_files))?;
    if max_size == 0 {
        return Err(wrong(shim::LOG_MAX_SIZE, max_size));
    }
    Ok(LogLimits {
        max_size,
        max_files,
        buffer: u32::try_from(number(shim::LOG_BUFFER, 0)?).unwrap_or(u32::MAX),
    })
}

fn read_annotation<T>(
    name: &'static str,
    text: &str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Result<T, Error> {
    parse(text).ok_or_else(|| Error::Annotation {
        name,
        value: text.to_owned(),
    })
}

fn optional<T>(
    annotations: &HashMap<String, String>,
    name: &'static str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Result<Option<T>, Error> {
    annotations
        .get(name)
        .map(|text| read_annotation(name, text, parse))
        .transpose()
}

fn net(
    annotations: &HashMap<String, String>,
    service: Option<ServiceId>,
) -> Result<NetSpec, Error> {
    let outbound = optional(annotations, shim::ALLOW_OUTBOUND, |text| {
        Outbound::parse(text).ok()
    })?
    .unwrap_or_default();
    let listen = optional(annotations, shim::LISTEN, shim::Listen::parse)?.unwrap_or_default();
    let networks = optional(annotations, shim::NETWORKS, shim::Ranges::parse)?.unwrap_or_default();
    let proxy_protocol = optional(annotations, shim::PROXY_PROTOCOL, |text| {
        (text == "v2").then_some(true)
    })?
    .unwrap_or_default();
    Ok(NetSpec {
        service,
        outbound,
        listen,
        networks,
        proxy_protocol,
        is_standby: annotations.contains_key(shim::STANDBY),
    })
}

fn identity(spec: &Spec) -> Result<Identity, Error> {
    let process = spec.process().as_ref().ok_or(Error::Missing("process"))?;
    if process.terminal().unwrap_or(false) {
        return Err(Error::Refused {
            field: "process.terminal",
            reason: "Wasm tasks have no terminal",
        });
    }
    let args = process
        .args()
        .clone()
        .filter(|args| !args.is_empty())
        .ok_or(Error::Missing("process.args"))?;
    let env = process.env().iter().flatten();
    let env = env
        .map(|entry| {
            entry
                .split_once('=')
                .map_or((entry.clone(), String::new()), |(name, value)| {
                    (name.to_owned(), value.to_owned())
                })
        })
        .collect();
    let cwd = Some(process.cwd().display().to_string()).filter(|cwd| cwd != "/" && !cwd.is_empty());
    Ok(Identity {
        args,
        env,
        cwd,
        directories: Preopens::default(),
    })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use serde_json::{Value, json};

    pub(super) fn config(change: impl FnOnce(&mut Value)) -> Result<TaskSpec, String> {
        let mut config = json!({
            "ociVersion": "1.2.0",
            "process": { "cwd": "/", "user": { "uid": 0, "gid": 0 }, "args": ["tick", "--fast"], "env": ["A=1", "B=x=y", "C"] },
            "root": { "path": "rootfs" },
            "annotations": { shim::KIND: "command", shim::COMPILED: "/c/x.cwasm", "other": "x" },
        });
        change(&mut config);
        interpret(&serde_json::from_value(config).unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_minimal_bundle_gets_the_defaults() {
        let spec = config(|_| ()).unwrap();
        assert_eq!(spec.identity.args, ["tick", "--fast"]);
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(
            spec.identity.env,
            [pair("A", "1"), pair("B", "x=y"), pair("C", "")]
        );
        assert_eq!(
            (spec.memory, spec.max_instances, spec.queue),
            (None, shim::DEFAULT_MAX_INSTANCES, shim::DEFAULT_QUEUE)
        );
        assert_eq!(spec.request_timeout, Duration::from_secs(60));
    }

    #[test]
    fn reads_limits() {
        let spec = config(|config| {
            config["linux"] = json!({ "resources": { "memory": { "limit": 1_048_576 }, "cpu": { "quota": 20_000, "period": 50_000 } } });
            config["annotations"][shim::MAX_INSTANCES] = json!("3");
            config["annotations"][shim::REQUEST_TIMEOUT] = json!("1000000");
        });
        let spec = spec.unwrap();
        assert_eq!(
            spec.cpu,
            Some(CpuLimit {
                quota: Duration::from_millis(20),
                period: Duration::from_millis(50)
            })
        );
        assert_eq!(
            (spec.memory, spec.max_instances, spec.request_timeout),
            (Some(1_048_576), 3, Duration::from_millis(1))
        );
    }

    #[test]
    fn corrupted_bundles_are_read_or_rejected() {
        let mut mutator = wsw_test_support::corrupt::Mutator::new(1);
        let resources = json!({ "memory": { "limit": 1_048_576 }, "cpu": { "quota": 20_000, "period": 50_000 } });
        let annotations = json!({
            shim::KIND: "http", shim::COMPILED: "/c/x.cwasm", shim::SERVICE: "0000000000000000000000000", shim::ALLOW_OUTBOUND: "*.example.com:443,10.0.0.0/8",
            shim::MAX_INSTANCES: "3", shim::QUEUE: "4", shim::REUSE: "5", shim::REQUEST_TIMEOUT: "1000000", shim::LISTEN: "80/tcp,*/tcp", shim::NETWORKS: "10.0.1.0/24", shim::LOG_MAX_SIZE: "100", shim::LOG_MAX_FILES: "2",
        });
        let valid = json!({
            "ociVersion": "1.2.0", "process": { "cwd": "/", "user": { "uid": 0, "gid": 0 }, "args": ["tick"], "env": ["A=1"] }, "annotations": annotations,
            "linux": { "resources": resources }, "mounts": [{ "destination": "/data", "source": "/x", "type": "bind", "options": ["rbind", "ro"] }],
        });
        let read = |bytes: &[u8]| {
            serde_json::from_slice::<Spec>(bytes)
                .map(|spec| (interpret(&spec).map(drop), directories(&spec).map(drop)))
        };
        assert!(matches!(
            read(valid.to_string().as_bytes()),
            Ok((Ok(()), Ok(())))
        ));
        let (mut read_well, mut refused) = (0, 0);
        for number in wsw_test_support::corrupt::cases(5_000) {
            let bytes = if number % 3 == 0 {
                mutator.mutant(valid.to_string().as_bytes())
            } else {
                mutator.json(&valid).to_string().into_bytes()
            };
            match read(&bytes) {
                Ok((Ok(()), Ok(()))) => read_well += 1,
                Ok((interpreted, directories)) => {
                    refused += 1;
                    let messages = [interpreted, directories]
                        .into_iter()
                        .filter_map(Result::err)
                        .map(|error| error.to_string());
                    messages.for_each(|message| {
                        assert!(
                            message.contains("config.json: ") || message.contains("annotation "),
                            "{message}"
                        )
                    });
                }
                Err(_) => refused += 1,
            }
        }
        assert!(read_well > 0 && refused > 0, "{read_well} {refused}");
    }

    #[test]
    fn names_the_unsupported_setting() {
        type Change = fn(&mut Value);
        let cases: [(&str, Change); 10] = [
            ("wsw.wasm.gpu", |config| {
                config["annotations"]["wsw.wasm.gpu"] = json!("1")
            }),
            (shim::ALLOW_OUTBOUND, |config| {
                config["annotations"][shim::ALLOW_OUTBOUND] = json!("http://a.example")
            }),
            (shim::LISTEN, |config| {
                config["annotations"][shim::LISTEN] = json!("80")
            }),
            (shim::NETWORKS, |config| {
                config["annotations"][shim::NETWORKS] = json!("10.0.1")
            }),
            (shim::PROXY_PROTOCOL, |config| {
                config["annotations"][shim::PROXY_PROTOCOL] = json!("v1")
            }),
            (shim::KIND, |config| {
                config["annotations"][shim::KIND] = json!("job")
            }),
            (shim::COMPILED, |config| {
                config["annotations"][shim::COMPILED] = json!("x.cwasm")
            }),
            (shim::SERVICE, |config| {
                config["annotations"][shim::KIND] = json!("http")
            }),
            (shim::MAX_INSTANCES, |config| {
                config["annotations"][shim::MAX_INSTANCES] = json!("0")
            }),
            ("process.args", |config| {
                config["process"]["args"] = json!([])
            }),
        ];
        for (name, change) in cases {
            let error = config(change).unwrap_err();
            assert!(error.contains(name), "{name}: {error}");
        }
    }
}

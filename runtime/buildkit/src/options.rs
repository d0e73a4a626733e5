//! Options of BuildKit's frontend for Dockerfiles, converted to those of our builder. Pure.
//!
//! Invariant: an option that cannot be served is refused by name; none is ignored that would change
//! the image.

use crate::grpc::Status;
use std::collections::BTreeMap;
use wsw_api::spec::{Resources, Ulimit};
use wsw_builder::git::Repository;
use wsw_builder::{NamedContext, Options};

/// Frontend that clients name for Dockerfiles.
pub const DOCKERFILE: &str = "dockerfile.v0";
/// Address of archives that a client reads from its standard input.
const ARCHIVE: &str = "http://buildkit-session/";
/// Beginning of the address of a context that is an image.
pub const IMAGE: &str = "docker-image://";
/// Period of CPU quotas that do not name one, in microseconds: the kernel's default.
const CPU_PERIOD: u64 = 100_000;

/// Files of a context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Context {
    Directory(String),
    /// Archive that the client sends; the path names it.
    Archive(String),
    /// Git repository that the node loads.
    Repository(Repository),
}

impl Default for Context {
    fn default() -> Self {
        Self::Directory("context".into())
    }
}

/// A build as a client asks for it. Directories are names that the client's session offers.
#[derive(Debug, Clone, Default)]
pub struct Request {
    pub options: Options,
    /// Name of the Dockerfile in its directory.
    pub dockerfile: String,
    /// Directory with the Dockerfile, if the client names one.
    pub dockerfile_directory: Option<String>,
    pub context: Context,
    /// Further contexts with files, by their names in the Dockerfile.
    pub contexts: BTreeMap<String, Context>,
}

/// Creates the error for something that BuildKit has and wsw does not.
pub fn unsupported(what: &str, why: &str) -> Status {
    Status::failed(format!("{what} is not supported by wsw: {why}"))
}

fn invalid(key: &str, value: &str) -> Status {
    Status::failed(format!("invalid value {value:?} for build option {key:?}"))
}

/// Converts the options. Names of the image are not among them.
pub fn convert(given: &BTreeMap<String, String>) -> Result<Request, Status> {
    let mut request = Request {
        dockerfile: "Dockerfile".into(),
        ..Request::default()
    };
    for (key, value) in given {
        let is_known = match key.split_once(':') {
            Some((group, name)) => set_member(&mut request, group, name, value)?,
            None => set(&mut request, key, value)?,
        };
        if !is_known {
            let why = "this version does not know the option";
            return Err(unsupported(&format!("build option {key:?}"), why));
        }
    }
    request.options.limits = limits(given)?;
    Ok(request)
}

/// Sets an option such as `build-arg:NAME`. Returns false for an unknown one.
fn set_member(request: &mut Request, group: &str, name: &str, value: &str) -> Result<bool, Status> {
    let (name, text) = (name.to_owned(), value.to_owned());
    match group {
        "build-arg" => {
            request.options.arguments.insert(name, Some(text));
        }
        "label" => {
            request.options.labels.insert(name, text);
        }
        "context" => {
            if let Some(image) = value.strip_prefix(IMAGE) {
                let image = NamedContext::Image(image.to_owned());
                request.options.contexts.insert(name, image);
            } else if let Some(directory) = value.strip_prefix("local:") {
                request
                    .contexts
                    .insert(name, Context::Directory(directory.to_owned()));
            } else {
                request.contexts.insert(name, remote_context(value)?);
            }
        }
        // Clients ask for the latter by themselves, where it costs nothing.
        "attest" if value.contains("disabled=true") || value.contains("inline-only=true") => {}
        "attest" => {
            let why = "images have no attestations; leave out --sbom and --provenance";
            return Err(unsupported(&format!("attestation {name:?}"), why));
        }
        // Origin of the sources, for attestations.
        "vcs" => {}
        // How BuildKit transfers a directory once for several builds. The build's own session offers the
        // same directory.
        "sharedkey" | "local-sessionid" => {}
        _ => return Ok(false),
    }
    Ok(true)
}

/// Sets an option without a name of its own. Returns false for an unknown one.
fn set(request: &mut Request, key: &str, value: &str) -> Result<bool, Status> {
    let options = &mut request.options;
    match key {
        "filename" => request.dockerfile = value.to_owned(),
        "dockerfilekey" => request.dockerfile_directory = Some(value.to_owned()),
        "contextkey" => request.context = Context::Directory(value.to_owned()),
        "context" => request.context = remote_context(value)?,
        "target" => options.target = value.to_owned(),
        "platform" => options.platform = value.to_owned(),
        "no-cache" if value.is_empty() => options.no_cache = true,
        "no-cache" => options.no_cache_stages = list(value).map(str::to_owned).collect(),
        "image-resolve-mode" => {
            options.pull = match value {
                "pull" => true,
                "" | "default" | "local" => false,
                _ => return Err(invalid(key, value)),
            }
        }
        "force-network-mode" => {
            options.network = match value {
                "none" | "host" => value.to_owned(),
                "" | "sandbox" => "default".to_owned(),
                _ => return Err(invalid(key, value)),
            }
        }
        "add-hosts" => {
            let line = |entry: &str| {
                let (host, address) = entry.split_once('=')?;
                Some(format!("{address} {host}"))
            };
            let lines = list(value).map(line).collect::<Option<_>>();
            options.hosts = lines.ok_or_else(|| invalid(key, value))?;
        }
        "shm-size" => options.shm_bytes = value.parse().map_err(|_| invalid(key, value))?,
        "ulimit" => {
            let limits = list(value).map(ulimit).collect::<Option<_>>();
            options.ulimits = limits.ok_or_else(|| invalid(key, value))?;
        }
        // The number of platforms decides whether an image has an index.
        "multi-platform" => {}
        // `check` of the first request warns about them.
        "cache-imports" | "cache-from" => {}
        "requestid" => {
            let why = "there are no build checks, so none could find a fault; leave out --check and --call";
            return Err(unsupported(&format!("request {value:?}"), why));
        }
        // Read together by `limits`; abilities that the client expects of other frontends.
        "memory" | "cpuquota" | "cpuperiod" | "frontend.caps" => {}
        _ => return Ok(false),
    }
    Ok(true)
}

/// Parses the address of a context that is no directory of the client.
fn remote_context(address: &str) -> Result<Context, Status> {
    if let Some(id) = address.strip_prefix(ARCHIVE) {
        return Ok(Context::Archive(format!("/{id}")));
    }
    if !Repository::is_context(address) {
        let why = "use a directory or a git repository, or send an archive to docker build -";
        return Err(unsupported(&format!("build context {address:?}"), why));
    }
    let repository = Repository::parse(address).map(Context::Repository);
    repository.map_err(|error| Status::failed(error.to_string()))
}

fn list(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').filter(|part| !part.is_empty())
}

/// Parses `name=soft[:hard]`.
fn ulimit(text: &str) -> Option<Ulimit> {
    let (name, values) = text.split_once('=')?;
    let (soft, hard) = values.split_once(':').unwrap_or((values, values));
    Some(Ulimit {
        name: name.to_owned(),
        soft: soft.parse().ok()?,
        hard: hard.parse().ok()?,
    })
}

fn limits(given: &BTreeMap<String, String>) -> Result<Resources, Status> {
    let number = |key: &str| match given.get(key).map(String::as_str) {
        None | Some("") => Ok(0),
        Some(value) => value.parse::<u64>().map_err(|_| invalid(key, value)),
    };
    let quota = number("cpuquota")?;
    let period = match number("cpuperiod")? {
        0 => CPU_PERIOD,
        period => period,
    };
    Ok(Resources {
        nano_cpus: quota.saturating_mul(1_000_000_000) / period,
        memory_bytes: number("memory")?,
        pids: 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(options: &[(&str, &str)]) -> Result<Request, Status> {
        let options = options
            .iter()
            .map(|&(key, value)| (key.to_owned(), value.to_owned()));
        convert(&options.collect())
    }

    #[test]
    fn reads_the_flags_of_docker_build() {
        let request = read(&[
            ("add-hosts", "db=10.0.0.1,db=::1"),
            ("build-arg:A", "1=2"),
            ("context:docs", "local:docs"),
            ("cpuquota", "150000"),
            ("filename", "app.Dockerfile"),
            ("force-network-mode", "host"),
            ("image-resolve-mode", "pull"),
            ("label:a:b", "c"),
            ("local-sessionid:context", "x"),
            ("memory", "1048576"),
            ("no-cache", "base,tests"),
            ("platform", "wasi/wasm"),
            ("shm-size", "4096"),
            ("target", "tests"),
            ("ulimit", "nofile=1024:2048,core=-1"),
            ("vcs:revision", "abc"),
        ]);
        let request = request.unwrap();
        let options = request.options;
        assert_eq!(request.dockerfile, "app.Dockerfile");
        assert_eq!(request.contexts["docs"], Context::Directory("docs".into()));
        assert_eq!(options.hosts, ["10.0.0.1 db", "::1 db"]);
        assert_eq!(options.arguments["A"].as_deref(), Some("1=2"));
        assert_eq!(options.labels["a:b"], "c");
        assert_eq!((options.network.as_str(), options.pull), ("host", true));
        assert!(!options.no_cache);
        assert_eq!(options.no_cache_stages, ["base", "tests"]);
        assert_eq!(options.platform, "wasi/wasm");
        assert_eq!(options.shm_bytes, 4_096);
        assert_eq!(options.target, "tests");
        assert_eq!(options.limits.nano_cpus, 1_500_000_000);
        assert_eq!(options.limits.memory_bytes, 1 << 20);
        let limits = options.ulimits.iter();
        let limits: Vec<_> = limits.map(|limit| (limit.soft, limit.hard)).collect();
        assert_eq!(limits, [(1_024, 2_048), (-1, -1)]);
    }

    #[test]
    fn has_the_defaults_of_docker_build() {
        let request = read(&[("no-cache", ""), ("image-resolve-mode", "local")]).unwrap();
        assert!(request.options.no_cache && !request.options.pull);
        assert_eq!(request.dockerfile, "Dockerfile");
        assert_eq!(request.dockerfile_directory, None);
        assert_eq!(request.context, Context::Directory("context".into()));
        let archive = read(&[("context", "http://buildkit-session/abc")]).unwrap();
        assert_eq!(archive.context, Context::Archive("/abc".into()));
        let address = "https://example.com/a.git#v1:web";
        let cloned = read(&[("context", address)]).unwrap();
        let repository = Repository::parse(address).unwrap();
        assert_eq!(cloned.context, Context::Repository(repository));
    }

    #[test]
    fn refuses_unsupported_options_by_name() {
        for (key, value, name) in [
            ("attest:sbom", "", "sbom"),
            ("cgroup-parent", "x", "cgroup-parent"),
            ("context", "https://example.com/a.tar", "example.com"),
            ("context:base", "oci-layout://alpine", "oci-layout://alpine"),
            ("new:option", "", "new:option"),
            ("requestid", "frontend.lint", "frontend.lint"),
        ] {
            let error = read(&[(key, value)]).unwrap_err();
            let message = error.message;
            assert!(message.contains(name), "{message}");
            assert!(message.contains("not supported by wsw"), "{message}");
        }
    }

    #[test]
    fn names_options_with_invalid_values() {
        for (key, value) in [
            ("add-hosts", "db"),
            ("cpuquota", "much"),
            ("force-network-mode", "my-net"),
            ("image-resolve-mode", "never"),
            ("shm-size", "-1"),
            ("ulimit", "nofile"),
        ] {
            let error = read(&[(key, value)]).unwrap_err();
            let expected = format!("invalid value {value:?} for build option {key:?}");
            assert_eq!(error.message, expected);
        }
    }
}

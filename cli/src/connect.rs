//! Selects the daemon and the TLS files from flags, environment variables and contexts.

use std::{env, path::PathBuf, rc::Rc};

use super::{
    Session,
    args::Matches,
    binary,
    client::{Client, TlsFiles},
    context,
    errors::Error,
    settings,
};

/// Selects the daemon: `-H` or `--context`, then `WSW_HOST`, `DOCKER_HOST`, `DOCKER_CONTEXT`,
/// and the default socket.
pub fn session(root: &Matches) -> Result<Session, Error> {
    if root.list("host").len() > 1 {
        return Err(Error::plain("specify only one -H"));
    }
    if root.changed("host") && root.changed("context") {
        return Err(Error::plain(
            "conflicting options: cannot specify both --host and --context",
        ));
    }
    let named = context(root);
    let (host, tls) = match &named {
        Some(name) => {
            let found = context::find(name)?;
            (found.host, found.tls)
        }
        None => {
            let host = host(root)?;
            let is_local = ["unix://", "ssh://", "/"]
                .iter()
                .any(|start| host.starts_with(start));
            let tls = if is_local { None } else { tls(root)? };
            (host, tls)
        }
    };
    let host = if host.contains("://") {
        host
    } else if host.starts_with('/') {
        format!("unix://{host}")
    } else {
        format!("tcp://{host}")
    };
    Ok(Session {
        client: Rc::new(Client::new(host.clone(), tls.as_ref())?),
        host,
        context: named.unwrap_or_else(|| context::DEFAULT.to_owned()),
    })
}

/// Returns a session for a command that talks to no daemon, so that a missing context is no error.
pub fn unused() -> Result<Session, Error> {
    let host = "unix:///dev/null".to_owned();
    let client = Rc::new(Client::new(host.clone(), None)?);
    Ok(Session {
        client,
        host,
        context: context::DEFAULT.to_owned(),
    })
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

fn host(root: &Matches) -> Result<String, Error> {
    let given = root
        .text("host")
        .map(str::to_owned)
        .or_else(|| variable("WSW_HOST"))
        .or_else(|| variable("DOCKER_HOST"));
    match given {
        Some(host) => Ok(host),
        None => Ok(format!("unix://{}", default_socket()?.display())),
    }
}

/// Returns the name of the context to use, if any. Docker's current context belongs to docker, so
/// only a client that is called by this name follows it.
fn context(root: &Matches) -> Option<String> {
    let current = || {
        let name = settings::text("currentContext");
        (binary::name() == "docker" && !name.is_empty()).then_some(name)
    };
    let name = match root.text("context").filter(|name| !name.is_empty()) {
        Some(name) => Some(name.to_owned()),
        None if root.changed("host") => None,
        None if variable("WSW_HOST")
            .or_else(|| variable("DOCKER_HOST"))
            .is_some() =>
        {
            None
        }
        None => variable("DOCKER_CONTEXT").or_else(current),
    };
    name.filter(|name| name != context::DEFAULT)
}

/// Returns the files for TLS; none without `--tls`, `--tlsverify` and their variables.
fn tls(root: &Matches) -> Result<Option<TlsFiles>, Error> {
    let verifies = match root.changed("tlsverify") {
        true => root.on("tlsverify"),
        false => variable("DOCKER_TLS_VERIFY").is_some(),
    };
    let is_on =
        verifies || root.changed("tlsverify") || root.on("tls") || variable("DOCKER_TLS").is_some();
    if !is_on {
        return Ok(None);
    }
    let directory = variable("DOCKER_CERT_PATH")
        .map(PathBuf::from)
        .or_else(|| Some(settings::path()?.parent()?.to_owned()))
        .unwrap_or_default();
    let file = |flag: &str, name: &str| match root.text(flag) {
        Some(path) => Some(PathBuf::from(path)),
        None => Some(directory.join(name)).filter(|path| path.exists()),
    };
    let ca = file("tlscacert", "ca.pem");
    if verifies && ca.is_none() {
        return Err(Error::Plain(format!(
            "could not read CA certificate: there is no {}; name one with --tlscacert",
            directory.join("ca.pem").display()
        )));
    }
    Ok(Some(TlsFiles {
        ca: ca.filter(|_| verifies),
        identity: file("tlscert", "cert.pem").zip(file("tlskey", "key.pem")),
    }))
}

/// Returns the default socket of client and daemon.
pub fn default_socket() -> Result<PathBuf, Error> {
    // The socket does not depend on the data root; setting one avoids an error when HOME is
    // missing.
    wsw_settings::Paths::resolve(None, Some("/".into()), None, None)
        .map(|paths| paths.socket)
        .map_err(|error| Error::Plain(format!("{error:#}")))
}

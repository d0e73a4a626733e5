//! Starts and stops the daemon in the background, and creates its swarm.

use std::{
    fs::{File, OpenOptions},
    io::{Read, Seek, SeekFrom},
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use http::Method;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open},
};
use wsw_engine_types::{container::ContainerSummary, keyvalue::StoreSummary, system::Info};
use wsw_settings::Paths;

use super::{running::Listener, settings::Settings};
use crate::{
    Session,
    args::{Matches, parse::parse_flags},
    client::Host,
    confirm,
    connect::default_socket,
    errors::Error,
    output, platform, swarm,
};

/// Label of containers that belong to a service.
const SERVICE_LABEL: &str = "com.docker.swarm.service.id";

/// Timeout for the start; the log has the reason when it expires.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the exit. The daemon is never killed by force.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Number of bytes at the end of the log that are shown when the start fails.
const LOG_TAIL: u64 = 2048;

pub async fn up(session: Session, matches: Matches) -> Result<(), Error> {
    let Host::Unix(socket) = session.client.host() else {
        return Err(Error::plain(
            "wsw up starts a daemon of this machine: use -H unix:///path/to.sock",
        ));
    };
    let given = Settings::given(&matches)?;
    let own = Settings::kept(socket)?.changed(&given)?;
    let settings = own.with_configured()?;
    let paths = settings.paths(&session.host)?;
    let log = paths.data_root.join("daemon.log");
    let running = session.client.ping().await.is_ok();
    if running {
        if let Listener::Daemon(daemon) = Listener::of(socket).await? {
            daemon.follows(&given, &session.host)?;
        }
    } else {
        let mut child = start(&session, &settings, &paths, &log)?;
        wait_until_ready(&session, &mut child, &log).await?;
        own.keep(socket)?;
    }
    let node = make_swarm(&session, &settings).await?;
    output::print(&report(&session, &paths, &log, &node, running))
}

fn start(
    session: &Session,
    settings: &Settings,
    paths: &Paths,
    log: &Path,
) -> Result<Child, Error> {
    let failed = |what: &str, error: std::io::Error| Error::Plain(format!("{what}: {error}"));
    platform::create_private_directory(&paths.data_root).map_err(|error| {
        let what = format!("cannot create {}", paths.data_root.display());
        failed(&what, error)
    })?;
    let file = OpenOptions::new()
        .create(true)
        .append(true)
        .open(log)
        .map_err(|error| failed(&format!("cannot open {}", log.display()), error))?;
    let copy = file.try_clone()?;
    let binary =
        std::env::current_exe().map_err(|error| failed("cannot find the wsw program", error))?;
    let mut command = Command::new(binary);
    command.args(["daemon-background", "--host", &session.host]);
    for (flag, path) in [
        ("--data-root", &paths.data_root),
        ("--exec-root", &paths.exec_root),
        ("--pidfile", &paths.pidfile),
    ] {
        command.arg(flag).arg(path);
    }
    // Without flags, the daemon uses the addresses of the swarm that the node belongs to.
    if settings
        .get("listen-addr")
        .or(settings.get("advertise-addr"))
        .is_some()
    {
        let (listen, advertise) = settings.addresses();
        command.args(["--listen-addr", &listen, "--advertise-addr", &advertise]);
    }
    command.args(["--log-level", settings.get("log-level").unwrap_or("info")]);
    command
        .stdin(Stdio::null())
        .stdout(file)
        .stderr(copy)
        .current_dir("/");
    command
        .spawn()
        .map_err(|error| failed("cannot start the daemon", error))
}

async fn wait_until_ready(session: &Session, child: &mut Child, log: &Path) -> Result<(), Error> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        if session.client.ping().await.is_ok() {
            return Ok(());
        }
        if let Some(status) = child.try_wait()? {
            return Err(Error::Plain(format!(
                "the daemon ended at once ({status}); the end of {}:\n{}",
                log.display(),
                tail(log)
            )));
        }
        if Instant::now() > deadline {
            let seconds = START_TIMEOUT.as_secs();
            return Err(Error::Plain(format!(
                "the daemon does not answer after {seconds} seconds; the end of {}:\n{}",
                log.display(),
                tail(log)
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn tail(log: &Path) -> String {
    let read = || -> std::io::Result<String> {
        let mut file = File::open(log)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL)))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    read().unwrap_or_default()
}

/// Creates a swarm unless the node belongs to one; returns the node's ID.
async fn make_swarm(session: &Session, settings: &Settings) -> Result<String, Error> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        let info: Info = session.client.get("/info", &[]).await?;
        match info.swarm().state() {
            "inactive" => {
                let (listen, advertise) = settings.addresses();
                let flags =
                    ["--listen-addr", &listen, "--advertise-addr", &advertise].map(str::to_owned);
                let leaf = parse_flags(&swarm::commands::INIT, "wsw swarm init", &flags)?;
                return swarm::create(session, &swarm::init_request(&leaf)?).await;
            }
            "pending" if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
            "locked" => return Err(Error::plain("the swarm is locked: use wsw swarm unlock")),
            "error" => {
                return Err(Error::Plain(format!(
                    "the node is not well: {}",
                    info.swarm().error()
                )));
            }
            _ => return Ok(info.swarm().node_id().to_owned()),
        }
    }
}

fn report(session: &Session, paths: &Paths, log: &Path, node: &str, running: bool) -> String {
    let state = if running { "runs already" } else { "is up" };
    let mut lines = format!("wsw {state}: node {node}\n\n  socket  {}\n", session.host);
    if !running {
        lines += &format!(
            "  state   {}\n  log     {}\n",
            paths.data_root.display(),
            log.display()
        );
    }
    let elsewhere = default_socket()
        .is_ok_and(|socket| Path::new(session.host.trim_start_matches("unix://")) != socket);
    lines += "\nNext:\n";
    if elsewhere {
        lines += &format!("  export WSW_HOST={}\n", session.host);
    }
    lines += "  wsw service create --name hello -p 8080:80 ./hello.wasm\n  wsw service ls\n  wsw service scale hello=5\n  wsw service logs -f hello\n";
    lines += &format!(
        "  wsw down                (stops the daemon, tasks go on; --all ends them)\n\nThe docker CLI works too: export DOCKER_HOST={}\n",
        session.host
    );
    lines
}

pub async fn down(session: Session, matches: Matches) -> Result<(), Error> {
    let Host::Unix(socket) = session.client.host() else {
        return Err(Error::plain(
            "wsw down stops a daemon of this machine: use -H unix:///path/to.sock",
        ));
    };
    let pid = match Listener::of(socket).await? {
        Listener::Nobody => return output::line(&format!("wsw does not run at {}", session.host)),
        Listener::Daemon(daemon) => daemon.pid,
        Listener::Other => {
            return Err(Error::plain(
                "the socket is kept by another process, such as systemd: use systemctl stop wsw.socket wsw.service",
            ));
        }
    };
    let all = matches.on("all") || matches.on("force");
    let info: Info = session.client.get("/info", &[]).await.unwrap_or_default();
    let active = info.swarm().state() != "inactive";
    if all && active {
        if !matches.on("force") {
            confirm_loss(&session, &info).await?;
        }
        swarm::leave_now(&session, true).await?;
        output::line("Node left the swarm.")?;
        if info.swarm().control() && info.swarm().managers() == 1 {
            let file =
                wsw_settings::left_swarm(Path::new(info.root_dir()), info.swarm().cluster().id());
            output::line(&format!(
                "To bring it back, run wsw up and wsw swarm leave --force, then wsw swarm restore {}",
                file.display()
            ))?;
        }
    }
    if all {
        stop_containers(&session).await?;
    }
    stop(pid).map_err(|error| {
        Error::Plain(format!(
            "the daemon (process {}) does not stop: {error}",
            pid.as_raw_nonzero()
        ))
    })?;
    output::print(&farewell(&info, all))
}

/// Asks before the only manager leaves with the key-value stores, which cannot be made again.
async fn confirm_loss(session: &Session, info: &Info) -> Result<(), Error> {
    let swarm = info.swarm();
    let is_worker = swarm.state() == "active" && !swarm.control();
    if is_worker || swarm.managers() > 1 {
        return Ok(());
    }
    let stores = match session
        .client
        .get::<Vec<StoreSummary>>("/wsw/kv", &[])
        .await
    {
        Ok(stores) if stores.is_empty() => return Ok(()),
        // An earlier version, which has none.
        Err(error) if error.is_not_found() => return Ok(()),
        Ok(stores) => {
            let names: Vec<_> = stores.iter().map(|it| format!("{:?}", it.name)).collect();
            format!("the key-value stores {}", names.join(", "))
        }
        Err(_) => "any key-value stores, which cannot be listed now".to_owned(),
    };
    confirm::require(&format!(
        "If the only manager leaves, the swarm ends, with {stores}. Only a file in the data root then has them."
    ))
}

/// Stops the containers of `wsw run`, which go on when their node leaves a swarm.
async fn stop_containers(session: &Session) -> Result<(), Error> {
    let running: Vec<ContainerSummary> = session.client.get("/containers/json", &[]).await?;

    let standalone = running
        .iter()
        .filter(|container| !container.labels().contains_key(SERVICE_LABEL));
    let calls = standalone.map(|container| async move {
        let path = format!("/containers/{}/stop", container.id());
        session.client.stream(Method::POST, &path, &[], None).await
    });
    let results = futures_util::future::join_all(calls).await;
    // A container that exits by itself may be removed at once (`--rm`).
    let errors = results.into_iter().filter_map(Result::err);
    Error::join(errors.filter(|error| !error.is_not_found()).collect())
}

/// Sends SIGTERM and waits for the exit.
fn stop(pid: Pid) -> std::io::Result<()> {
    let handle = pidfd_open(pid, PidfdFlags::empty())?;
    kill_process(pid, Signal::TERM)?;
    let limit = Timespec {
        tv_sec: STOP_TIMEOUT.as_secs() as i64,
        tv_nsec: 0,
    };
    let mut exited = [PollFd::new(&handle, PollFlags::IN)];
    match poll(&mut exited, Some(&limit))? {
        0 => Err(std::io::Error::other(format!(
            "it still runs after {} seconds",
            STOP_TIMEOUT.as_secs()
        ))),
        _ => Ok(()),
    }
}

fn farewell(info: &Info, all: bool) -> String {
    match info.running() {
        count if count > 0 && !all => {
            let (tasks, go, them) = if count == 1 {
                ("task", "goes", "it")
            } else {
                ("tasks", "go", "them")
            };
            format!(
                "wsw is down. {count} {tasks} {go} on without the daemon; wsw up takes {them} over. To stop {them}, run wsw up and then wsw down --all.\n"
            )
        }
        _ => "wsw is down.\n".into(),
    }
}

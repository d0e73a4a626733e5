//! Recorder of `docker-28.txt`: sends the requests to the socket of a running engine.
//!
//! The engine runs with `--feature containerd-snapshotter`, is in no swarm, and has one image,
//! created from a root with busybox as `tail`, `sleep`, `true`, and a file of 32 MiB of random bytes,
//! whose transfer is slow enough to have progress:
//!
//! ```text
//! tar -C ROOT -c . | docker import -m imported -c 'ENTRYPOINT ["tail"]' -c 'CMD ["-f","/dev/null"]' -c 'ENV PATH=/bin' -c 'LABEL x=y' -c 'EXPOSE 80'
//!     -c 'VOLUME /state' -c 'WORKDIR /bin' -c 'STOPSIGNAL SIGKILL' -c 'USER 0' -c 'ONBUILD RUN true' -c 'HEALTHCHECK NONE' - app:latest
//! ```
//!
//! An empty registry without authentication listens at the engine's 127.0.0.1:5000.

use super::{Names, PATH_STAT, RECORDED, path_stat, shape, steps};
use serde_json::Value;
use std::fmt::Write;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

const FILE: &str = "tests/shapes/docker-28.txt";
/// Interval between two requests for the state of the tasks: the engine has no event for it.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time limit for the tasks of a service to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Sends a request and returns its status and JSON. HTTP/1.0, so that the body is not chunked and
/// ends with the connection.
async fn send(socket: &Path, request: &str, body: &str) -> (u16, String) {
    let (method, path) = request.split_once(' ').unwrap();
    let path = percent_encoding::utf8_percent_encode(path, crate::client::JSON_IN_QUERY);
    let head = format!(
        "{method} /v1.50{path} HTTP/1.0\r\nHost: docker\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut stream = UnixStream::connect(socket).await.unwrap();
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let stat = head.lines().find_map(|line| {
        let (name, value) = line.split_once(": ")?;
        name.eq_ignore_ascii_case(PATH_STAT).then_some(value)
    });
    (
        head.split(' ').nth(1).unwrap().parse().unwrap(),
        stat.map_or_else(|| body.to_owned(), path_stat),
    )
}

/// Returns true when every service has a running task and no task is starting, or when the engine
/// is in no swarm.
async fn all_tasks_run(socket: &Path) -> bool {
    let (status, tasks) = send(socket, "GET /tasks", "").await;
    if status != 200 {
        return true;
    }
    let (_, services) = send(socket, "GET /services?status=1", "").await;
    let tasks: Value = serde_json::from_str(&tasks).unwrap();
    let services: Value = serde_json::from_str(&services).unwrap();
    let runs =
        |task: &Value| task["DesiredState"] == "shutdown" || task["Status"]["State"] == "running";
    let has_task = |service: &Value| service["ServiceStatus"]["RunningTasks"] != 0;
    tasks.as_array().unwrap().iter().all(runs) && services.as_array().unwrap().iter().all(has_task)
}

async fn wait_for_tasks(socket: &Path) {
    let mut polls = tokio::time::interval(POLL_INTERVAL);
    let started = async {
        while !all_tasks_run(socket).await {
            polls.tick().await;
        }
    };
    let started = tokio::time::timeout(START_TIMEOUT, started).await;
    assert!(started.is_ok(), "the engine's tasks do not all run");
}

pub async fn record(socket: &Path) {
    let (mut out, mut names) = (String::new(), Names::default());
    for step in steps(RECORDED) {
        wait_for_tasks(socket).await;
        // Rounded up, so that lists of events include the last one.
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() + 1;
        names.0.insert("now".into(), now.to_string());
        let (status, answer) =
            send(socket, &names.fill(&step.request), &names.fill(&step.body)).await;
        names.learn(&step.name, &answer);
        writeln!(out, "# {}", step.request).unwrap();
        for (mark, text) in [(">", &step.body), ("=", &step.name)]
            .into_iter()
            .filter(|(_, text)| !text.is_empty())
        {
            writeln!(out, "{mark} {text}").unwrap();
        }
        writeln!(out, "status {status}").unwrap();
        shape(&answer)
            .iter()
            .for_each(|(path, kinds)| writeln!(out, "{path} {kinds}").unwrap());
    }
    std::fs::write(FILE, out).unwrap();
}

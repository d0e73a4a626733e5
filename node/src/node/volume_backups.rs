//! The node's part in backups of volumes: hooks in its containers, and lists of snapshots for managers.
//!
//! Owns: the frames of a `snapshots` stream.
//! Never: runs restic itself (`wsw_runtime::volumes`).

use super::Node;
use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use wsw_api::exec::Command;
use wsw_api::labels::BACKUP_BEFORE;
use wsw_api::payload::PayloadData;
use wsw_api::volume::data::{self, Data};
use wsw_api::volume::{HookTasks, MAX_REASON, Snapshot};
use wsw_api::{LocalTask, NodeId, TaskId, TaskState};
use wsw_net::{Close, Connection, FrameReceiver, FrameSender, Handler, Protocol};
use wsw_runtime::volumes::{self, Writer, Writers};
use wsw_worker::Containers;

/// Size of a frame: the largest secret, or 50,000 snapshots.
const MAX_FRAME: usize = 4 << 20;
/// Interval of checks for the exit of a hook whose output has closed.
const EXIT_INTERVAL: Duration = Duration::from_millis(50);
/// Runs its argument so that a pipeline fails with any of its programs: `pg_dump | gzip` would otherwise succeed with
/// an empty dump. The `sh` of Debian 12 and Ubuntu lacks that option, but these systems have bash.
const STRICT_SHELL: &str = r#"for shell in /bin/sh /bin/bash; do
  "$shell" -o pipefail -c : 2>/dev/null && exec "$shell" -o pipefail -c "$1"
done
case $1 in *[!\|]\|[!\|]*)
  echo "a pipeline needs bash, or an sh with the option pipefail; write the dump to a file first" >&2
  exit 2
esac
exec /bin/sh -c "$1""#;

#[derive(Serialize, Deserialize)]
struct Request {
    url: String,
    secret: PayloadData,
}

type Answer = Result<Vec<Snapshot>, String>;

/// Lists the snapshots of a repository as a node sees it.
pub(crate) async fn snapshots(node: &Node, on: NodeId, url: String, secret: PayloadData) -> Answer {
    if node.swarm_state().node_id() == Some(on) {
        return volumes::snapshots(&url, &secret).await;
    }
    let connection = node.dial_bulk(on, Protocol::Snapshots).await?;
    let ask = async {
        let (send, receive) = connection.open().await?;
        let mut send = FrameSender::<Request>::new(send, MAX_FRAME);
        // Not finished: the other node stops reading after this frame, which would be an error then.
        send.send(&Request { url, secret }).await?;
        FrameReceiver::<Answer>::new(receive, MAX_FRAME)
            .only()
            .await
    };
    let answer = ask.await;
    connection.close(Close::Done, "");
    answer.map_err(|error| error.to_string())?
}

/// Answers [`snapshots`] of managers.
pub(super) struct Server;

#[async_trait]
impl Handler for Server {
    async fn serve(&self, connection: Connection) {
        let answer = async {
            let (send, receive) = connection.accept().await?;
            let request = FrameReceiver::<Request>::new(receive, MAX_FRAME)
                .only()
                .await?;
            let mut send = FrameSender::<Answer>::new(send, MAX_FRAME);
            send.send(&volumes::snapshots(&request.url, &request.secret).await)
                .await?;
            send.finish().await
        };
        tokio::select! {
            _ = answer => connection.linger().await,
            _ = connection.closed() => {}
        }
    }
}

/// The containers of a node, as the users of its volumes.
pub(super) struct Users(pub Containers);

impl Users {
    /// Returns the exit code and the end of the output.
    async fn exec(&self, task: TaskId, line: &str) -> wsw_api::Result<(u32, Vec<u8>)> {
        let command = Command {
            args: ["/bin/sh", "-c", STRICT_SHELL, "sh", line]
                .map(str::to_owned)
                .into(),
            stdout: true,
            stderr: true,
            ..Command::default()
        };
        let exec = self.0.get(task)?.exec_create(command).await?;
        let mut streams = self.0.exec_start(&exec, None).await?;
        let mut output = Vec::new();
        while let Some((_, bytes)) = streams.output.recv().await {
            output.extend(bytes);
            output.drain(..output.len().saturating_sub(MAX_REASON / 2));
        }
        loop {
            match self.0.exec_status(&exec)?.code {
                Some(code) => return Ok((code, output)),
                None => tokio::time::sleep(EXIT_INTERVAL).await,
            }
        }
    }
}

#[async_trait]
impl Writers for Users {
    async fn run(
        &self,
        tasks: &[TaskId],
        allowed: Option<&[HookTasks]>,
        command: &str,
    ) -> Result<(), String> {
        let is_allowed = |task: &LocalTask| {
            let template = task.template.as_ref().map(|it| it.version);
            task.standalone.is_none()
                && allowed.is_none_or(|all| all.iter().any(|it| it.include(task.service, template)))
        };
        // A job that has just ended, or a task that has yet to start, has the volume mounted too.
        let known = tasks.iter().filter_map(|id| self.0.task(*id));
        let able = known.filter(|it| it.status.state.is_live() && is_allowed(it));
        let chosen =
            able.min_by_key(|task| (task.status.state != TaskState::Running, task.created));

        let why = match chosen.map(|task| task.id) {
            None => format!("no task runs that could run {command:?}"),
            Some(task) => match self.exec(task, command).await {
                Ok((0, _)) => return Ok(()),
                Ok((code, output)) => {
                    let output = String::from_utf8_lossy(&output);
                    format!("exit code {code}: {} (in task {task})", output.trim())
                }
                Err(error) => format!("{} (in task {task})", error.message),
            },
        };
        Err(format!("the command of {BACKUP_BEFORE}: {why}"))
    }

    fn of_path(&self, path: &std::path::Path) -> Vec<TaskId> {
        let path = Data::Path(path.to_string_lossy().into());
        let writes = |task: &LocalTask| {
            let uses = task
                .template
                .iter()
                .flat_map(|it| data::uses(&it.spec.container, &it.annotations.labels));
            task.is_running()
                && uses
                    .into_iter()
                    .any(|it| it.writes && it.data.overlaps(&path))
        };
        self.0
            .tasks()
            .into_iter()
            .filter(writes)
            .map(|it| it.id)
            .collect()
    }

    async fn started(&self, task: TaskId) -> Option<Box<dyn Writer>> {
        let controller = self.0.get(task).ok()?.controller().await.ok()?;
        controller.pid()?;
        Some(Box::new(controller))
    }
}

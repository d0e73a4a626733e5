//! `GET /containers/{id}/top`: processes of a container.
//!
//! For a Linux container these are the lines of the node's `ps`, with the user's options. A Wasm
//! task has no process of its own, because a shim runs many of them. It is shown as one line with
//! the shim's process and the task's own CPU time.

use super::containers::find;
use super::control::local_task;
use crate::call::{self, Call};
use crate::error::{Answer, ApiError};
use crate::{convert::task::container_id, time};
use wsw_api::Error;
use wsw_api::time::SECOND;
use wsw_engine_types::container::Processes;

/// Columns of `ps -ef`, docker's default.
const TITLES: [&str; 8] = ["UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"];

/// Returns the lines of the node's `ps` for the container's processes.
async fn processes(call: &Call, pids: &[u32], options: &str) -> Answer {
    let options = if options.is_empty() { "-ef" } else { options };
    // As in moby: a column renamed to PID could show processes of others.
    if let Some(word) = options.split_whitespace().find(|word| {
        word.split_once('=')
            .is_some_and(|(_, heading)| heading.starts_with("PID"))
    }) {
        return Err(ApiError::invalid(format!(
            "specifying \"{word}\" is not allowed"
        )));
    }
    let arguments = options
        .split_whitespace()
        .map(str::to_owned)
        .collect::<Vec<_>>();
    let shown = call.backend.ps(&arguments).await?;
    let (titles, processes) = select_processes(&shown, pids)?;
    call::ok(&Processes {
        titles: Some(titles),
        processes: Some(processes),
    })
}

type Table = (Vec<String>, Vec<Vec<String>>);

/// Selects the lines of `ps` that belong to these processes. The last column extends to the end of
/// the line.
fn select_processes(shown: &str, pids: &[u32]) -> Result<Table, ApiError> {
    let mut lines = shown.lines();
    let titles = lines
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .map(str::to_owned)
        .collect::<Vec<_>>();
    let column = titles
        .iter()
        .position(|title| title == "PID")
        .ok_or_else(|| Error::internal("couldn't find PID field in ps output"))?;
    let mut found = Vec::new();
    for line in lines {
        let fields = line.split_whitespace().collect::<Vec<_>>();
        let pid = fields.get(column).copied().unwrap_or_default();
        if !pid.parse().is_ok_and(|pid: u32| pids.contains(&pid)) {
            continue;
        }
        let (first, rest) = fields.split_at(fields.len().min(titles.len().saturating_sub(1)));
        found.push(
            first
                .iter()
                .map(|word| (*word).to_owned())
                .chain([rest.join(" ")])
                .collect(),
        );
    }
    Ok((titles, found))
}

/// `GET /containers/{id}/top`.
pub async fn top(call: Call) -> Answer {
    let id = find(&call).await?;
    let task = local_task(&call, id)?;
    if !task.is_running() {
        return Err(
            Error::conflict(format!("container {} is not running", container_id(id))).into(),
        );
    }
    let options = call.query.get("ps_args").unwrap_or_default();
    if let Some(pids) = call.backend.pids_of(id).await? {
        return processes(&call, &pids, options).await;
    }
    if !["", "-ef"].contains(&options) {
        return Err(ApiError::missing(
            &format!("top with {options:?}"),
            "a Wasm task is one line of ps -ef, its shim's; leave the options out",
        ));
    }
    let pid = task.status.pid.unwrap_or_default();
    let (user, parent) = call.backend.process(pid).unwrap_or_default();
    let spent = call
        .backend
        .task_usage(id)
        .await
        .map(|usage| usage.cpu_nanos / SECOND)
        .unwrap_or_default();
    let started = task.started.map_or_else(String::new, |at| {
        time::rfc3339(at).get(11..16).unwrap_or_default().to_owned()
    });
    let clock = format!(
        "{:02}:{:02}:{:02}",
        spent / 3_600,
        spent / 60 % 60,
        spent % 60
    );
    let command = super::containers::command_of(&call, id).await;
    let line = vec![
        user.to_string(),
        pid.to_string(),
        parent.to_string(),
        "0".into(),
        started,
        "?".into(),
        clock,
        command,
    ];
    call::ok(&Processes {
        titles: Some(TITLES.map(String::from).into()),
        processes: Some(vec![line]),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_the_processes_of_the_container() {
        let shown = "UID        PID  PPID CMD\nroot         1     0 init\nroot        17     1 tail -f  /dev/null\nweb        170    17 sh\n";
        let (titles, lines) = select_processes(shown, &[17, 170]).unwrap();
        assert_eq!(titles, ["UID", "PID", "PPID", "CMD"]);
        assert_eq!(
            lines,
            [
                ["root", "17", "1", "tail -f /dev/null"],
                ["web", "170", "17", "sh"]
            ]
        );
        assert!(
            select_processes("CMD\nsh\n", &[1])
                .unwrap_err()
                .message
                .contains("PID field")
        );
    }
}

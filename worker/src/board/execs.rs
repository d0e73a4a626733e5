//! Table of the commands in this node's tasks (`docker exec`): their states and exit codes.
//!
//! Owns: one row per command, from its creation until its task is gone or newer commands need the
//! space.

use crate::call_limits::ADOPTION_TIMEOUT;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::sync::watch::Sender;
use wsw_api::exec::{Command, Status};
use wsw_api::{Error, Result, TaskId};
use wsw_runtime::Exec;

/// Maximum number of commands kept. A row takes a few hundred bytes, and clients only request
/// recent ones. Commands that wait or run are never evicted.
const MAX_ROWS: usize = 4_096;

/// State of a command.
pub enum State {
    Created,
    Starting,
    Running(Arc<dyn Exec>),
    Exited { pid: u32, code: u32 },
}

struct Row {
    /// Ascending number; the oldest row is evicted first.
    number: u64,
    task: TaskId,
    command: Command,
    state: State,
}

#[derive(Default)]
struct Inner {
    rows: BTreeMap<String, Row>,
    next: u64,
}

/// See the module's documentation.
#[derive(Default)]
pub struct Execs {
    inner: Mutex<Inner>,
    /// Notified when the state of a command changes.
    changed: Notify,
    /// Number of tasks whose commands are being adopted.
    adopting: Sender<usize>,
}

impl std::fmt::Debug for Execs {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.lock().rows.keys()).finish()
    }
}

impl Inner {
    fn add(&mut self, id: String, task: TaskId, command: Command, state: State) -> Result<()> {
        if self.rows.len() >= MAX_ROWS {
            let exited = self
                .rows
                .iter()
                .filter(|(_, row)| matches!(row.state, State::Exited { .. }))
                .min_by_key(|(_, row)| row.number);
            let Some(oldest) = exited.map(|(id, _)| id.clone()) else {
                return Err(Error::unavailable(format!(
                    "{MAX_ROWS} commands wait or run on this node; end some of them and try again"
                )));
            };
            self.rows.remove(&oldest);
        }
        let number = self.next;
        self.next += 1;
        self.rows.insert(
            id,
            Row {
                number,
                task,
                command,
                state,
            },
        );
        Ok(())
    }
}

impl Execs {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Adds a command that has not started.
    pub fn add(&self, id: String, task: TaskId, command: Command) -> Result<()> {
        self.lock().add(id, task, command, State::Created)
    }

    /// Marks a command as starting; fails if it was started before.
    pub fn begin(&self, id: &str) -> Result<(TaskId, Command)> {
        let mut inner = self.lock();
        let row = inner.rows.get_mut(id).ok_or_else(|| unknown(id))?;
        match row.state {
            State::Created => {}
            State::Exited { .. } => {
                return Err(Error::conflict(format!(
                    "Error: Exec command {id} has already run"
                )));
            }
            State::Starting | State::Running(_) => {
                return Err(Error::conflict(format!(
                    "Error: Exec command {id} is already running"
                )));
            }
        }
        row.state = State::Starting;
        Ok((row.task, row.command.clone()))
    }

    /// Waits until a command runs.
    pub async fn started(&self, id: &str) -> Result<Arc<dyn Exec>> {
        loop {
            let changed = self.changed.notified();
            match &self.lock().rows.get(id).ok_or_else(|| unknown(id))?.state {
                State::Running(exec) => return Ok(Arc::clone(exec)),
                State::Exited { .. } => {
                    return Err(Error::conflict(format!("exec process {id} is not running")));
                }
                State::Created | State::Starting => {}
            }
            changed.await;
        }
    }

    /// Waits for the exit code of a command that has been started. None if there is no such command.
    pub async fn exited(&self, id: &str) -> Option<u32> {
        loop {
            let changed = self.changed.notified();
            match &self.lock().rows.get(id)?.state {
                State::Exited { code, .. } => return Some(*code),
                State::Running(_) => {}
                State::Created | State::Starting => return None,
            }
            changed.await;
        }
    }

    /// Returns a command that runs.
    pub fn running(&self, id: &str) -> Option<Arc<dyn Exec>> {
        match &self.lock().rows.get(id)?.state {
            State::Running(exec) => Some(Arc::clone(exec)),
            _ => None,
        }
    }

    /// Changes the state of a command.
    pub fn set(&self, id: &str, state: State) {
        if let Some(row) = self.lock().rows.get_mut(id) {
            row.state = state;
        }
        self.changed.notify_waiters();
    }

    /// Returns the state of a command.
    pub fn status(&self, id: &str) -> Result<Status> {
        let inner = self.lock();
        let row = inner.rows.get(id).ok_or_else(|| unknown(id))?;
        let (running, pid, code) = match &row.state {
            State::Created => (false, 0, None),
            State::Starting => (true, 0, None),
            State::Running(exec) => (true, exec.pid(), None),
            State::Exited { pid, code } => (false, *pid, Some(*code)),
        };
        Ok(Status {
            task: row.task,
            command: row.command.clone(),
            running,
            pid,
            code,
        })
    }

    /// Begins the adoption of a task's commands.
    pub fn begin_adoption(&self) -> Adoption {
        self.adopting.send_modify(|tasks| *tasks += 1);
        Adoption(self.adopting.clone())
    }

    /// Waits for a limited time until the commands that a previous daemon process left running are
    /// known. The adoption of their tasks must have finished.
    pub async fn adopted(&self) {
        let mut adopting = self.adopting.subscribe();
        let known = adopting.wait_for(|tasks| *tasks == 0);
        // Later the caller finds what is known by then.
        let _ = tokio::time::timeout(ADOPTION_TIMEOUT, known).await;
    }

    /// Returns the running commands of a task, for `inspect`.
    pub fn of(&self, task: TaskId) -> Vec<String> {
        let inner = self.lock();
        let running = inner.rows.iter().filter(|(_, row)| {
            row.task == task && matches!(row.state, State::Starting | State::Running(_))
        });
        running.map(|(id, _)| id.clone()).collect()
    }

    /// Removes the commands of a task that is gone.
    pub fn forget(&self, task: TaskId) {
        self.lock().rows.retain(|_, row| row.task != task);
    }
}

/// Adoption of a task's commands, which ends when this value is dropped.
pub struct Adoption(Sender<usize>);

impl Drop for Adoption {
    fn drop(&mut self) {
        self.0.send_modify(|tasks| *tasks -= 1);
    }
}

/// Returns moby's error for an unknown id.
fn unknown(id: &str) -> Error {
    Error::not_found(format!("No such exec instance: {id}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fake::task_id;

    #[test]
    fn evicts_only_ended_commands() {
        let mut inner = Inner::default();
        for n in 0..MAX_ROWS {
            let state = if n == 7 || n == 9 {
                State::Exited { pid: 1, code: 0 }
            } else {
                State::Created
            };
            inner
                .add(n.to_string(), task_id(1), Command::default(), state)
                .unwrap();
        }
        inner
            .add("a".into(), task_id(1), Command::default(), State::Created)
            .unwrap();
        assert!(!inner.rows.contains_key("7") && inner.rows.contains_key("9"));
        inner
            .add("b".into(), task_id(2), Command::default(), State::Created)
            .unwrap();
        let full = inner
            .add("c".into(), task_id(1), Command::default(), State::Created)
            .unwrap_err();
        assert!(full.message.contains("4096 commands wait or run"), "{full}");
        let execs = Execs {
            inner: Mutex::new(inner),
            ..Execs::default()
        };
        assert_eq!(
            execs.status("c").unwrap_err().message,
            "No such exec instance: c"
        );
        execs.forget(task_id(1));
        assert_eq!(
            execs
                .status("b")
                .map(|status| (status.task, status.running)),
            Ok((task_id(2), false))
        );
    }
}

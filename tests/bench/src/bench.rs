//! A running swarm, with the operations that the parts of a run share.
//!
//! Owns: the handles of all processes, and the figures.
//! Invariant: services are named by the run, and a wait ends when the managers report the state.

use crate::api::{Service, Task, filtered};
use crate::args::Options;
use crate::client::Client;
use crate::events::LostNodes;
use crate::figures::Figures;
use crate::managers::Managers;
use crate::node_process::NodeProcess;
use crate::progress::{Progress, say};
use anyhow::{Context, Result};
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use wsw_api::{TaskId, Time};

/// See the module's documentation.
pub struct Bench {
    pub options: Options,
    pub figures: Figures,
    /// Connection to a manager that runs.
    pub api: Client,
    pub lost_nodes: LostNodes,
    /// Tasks that were lost with a node, or replaced otherwise.
    pub lost_tasks: u64,
    /// Tasks that had failed in any list of [`Self::tasks`].
    pub failed_tasks: BTreeSet<TaskId>,
    /// Image of all tasks.
    pub image: String,
    /// The last process has a single node, which is killed in the course of the run.
    pub nodes: Vec<NodeProcess>,
    pub managers: Managers,
}

impl Bench {
    /// Spec of a service. Replacements of lost tasks start at once.
    pub fn spec(&self, name: &str, replicas: u64) -> Value {
        json!({
            "Name": name,
            "TaskTemplate": {
                "ContainerSpec": {"Image": self.image},
                "RestartPolicy": {"Condition": "any", "Delay": 0},
            },
            "Mode": {"Replicated": {"Replicas": replicas}},
        })
    }

    /// Creates a service.
    pub async fn create(&mut self, spec: &Value) -> Result<()> {
        let _created: Value = self.api.post("/services/create", spec).await?;
        Ok(())
    }

    /// Returns a service with the counts of its tasks.
    pub async fn service(&mut self, name: &str) -> Result<Service> {
        let path = filtered("/services?status=true", "name", name);
        let found: Vec<Service> = self.api.get(&path).await?;
        let named =
            |service: &Service| service.spec.get("Name").and_then(Value::as_str) == Some(name);
        found
            .into_iter()
            .find(named)
            .with_context(|| format!("there is no service {name}"))
    }

    /// Changes the spec of a service. Returns the index of the log entry that did it.
    pub async fn update(
        &mut self,
        name: &str,
        change: impl FnOnce(&mut Value) -> Option<()>,
    ) -> Result<u64> {
        let Service {
            mut spec, version, ..
        } = self.service(name).await?;
        change(&mut spec).with_context(|| format!("the spec of {name} is incomplete"))?;
        let path = format!("/services/{name}/update?version={}", version.index);
        let _warnings: Value = self.api.post(&path, &spec).await?;
        Ok(self.service(name).await?.version.index)
    }

    /// Changes the number of a service's tasks. Returns the index of the log entry that did it.
    pub async fn scale(&mut self, name: &str, replicas: u64) -> Result<u64> {
        let change = |spec: &mut Value| {
            *spec.pointer_mut("/Mode/Replicated/Replicas")? = json!(replicas);
            Some(())
        };
        self.update(name, change).await
    }

    /// Waits until exactly `wanted` tasks of a service run.
    pub async fn wait_running(&mut self, name: &str, wanted: u64) -> Result<()> {
        let mut progress = Progress::new(format!("tasks of {name} running"));
        loop {
            let status = self.service(name).await?.status;
            let running = status.map_or(0, |status| status.running);
            if running == wanted {
                return Ok(());
            }
            if let Err(error) = progress.note(running, wanted) {
                let tasks = self.tasks(name).await.unwrap_or_default();
                let waiting = tasks.iter().find(|task| !task.is_running());
                return Err(match waiting {
                    Some(task) => error.context(task.problem()),
                    None => error,
                });
            }
            progress.pause().await;
        }
    }

    /// Scales a service down. Waits until the nodes have reported the exits of its other tasks, which
    /// would be part of the next measurement otherwise. `lost` tasks may stay in its history.
    pub async fn shrink(&mut self, name: &str, replicas: u64, lost: u64) -> Result<()> {
        // Removed slots take their history with them.
        self.tasks(name).await?;
        self.scale(name, replicas).await?;
        let mut progress = Progress::new(format!("tasks of {name} left"));
        loop {
            let tasks = self.tasks(name).await?;
            let left = tasks.iter().filter(|task| !task.has_failed()).count() as u64;
            if left <= replicas + lost {
                return Ok(());
            }
            progress.note(left, replicas)?;
            progress.pause().await;
        }
    }

    /// Stops all tasks of a service and removes it.
    pub async fn remove(&mut self, name: &str) -> Result<()> {
        self.shrink(name, 0, 0).await?;
        self.api.delete(&format!("/services/{name}")).await
    }

    /// Returns the tasks of a service, including terminated ones, and counts those that have failed.
    pub async fn tasks(&mut self, name: &str) -> Result<Vec<Task>> {
        let tasks: Vec<Task> = self.api.get(&filtered("/tasks", "service", name)).await?;
        let failed = tasks.iter().filter(|task| task.has_failed());
        let new: Vec<_> = failed
            .filter(|task| self.failed_tasks.insert(task.id))
            .collect();
        if let Some(first) = new.first() {
            let (count, problem) = (new.len(), first.problem());
            say(&format!("  failed tasks of {name}: {count} ({problem})"));
        }
        Ok(tasks)
    }

    /// Returns the tasks that nodes received since the last call, with the times.
    pub async fn assignments(&mut self) -> Result<BTreeMap<TaskId, Time>> {
        let mut all = BTreeMap::new();
        for process in &mut self.nodes {
            all.extend(process.assignments().await?);
        }
        Ok(all)
    }

    /// Repeats a read and returns the duration of each request in milliseconds.
    pub async fn read_times(&mut self, path: &str, count: u32) -> Result<Vec<f64>> {
        let mut times = Vec::new();
        for _ in 0..count {
            let begun = Instant::now();
            let _answer: IgnoredAny = self.api.get(path).await?;
            times.push(milliseconds(begun.elapsed()));
        }
        Ok(times)
    }
}

/// Duration as a number for the figures.
pub fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}

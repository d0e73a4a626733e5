//! Whether the selected runtime (crun or runc) still works while the daemon runs.
//!
//! A shim reports a broken runtime in the same way as a command that an image does not have. So after such a
//! refusal the runtime is probed with an empty container, as at the daemon's start.
//! Invariants: one probe at a time, which is completed even if its caller goes away. A runtime that fails is
//! probed again until it works.

use super::runtime_probe::{self, ProbeError, ProbeRequest};
use super::tools::Tools;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, watch};
use wsw_api::problem::Warning;

/// Pause between two probes of a runtime that fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct RuntimeCheck {
    name: String,
    exe: PathBuf,
    request: ProbeRequest,
    /// Start and result of the last probe.
    last: Mutex<Option<(Instant, Result<(), String>)>>,
    problem: watch::Sender<Option<Warning>>,
}

impl RuntimeCheck {
    pub(crate) fn new(tools: &Tools, directory: &Path) -> Arc<Self> {
        let check = Arc::new(Self {
            name: tools.oci_runtime.name.clone(),
            exe: tools.exe.clone(),
            request: ProbeRequest {
                directory: directory.join("probe"),
                program: tools.oci_runtime.program.clone(),
                path: tools.path.clone(),
                cgroup: format!("{}/probe", tools.cgroups),
                with_rro: false,
            },
            last: Mutex::default(),
            problem: watch::Sender::new(None),
        });
        tokio::spawn(await_repairs(Arc::downgrade(&check), check.problems()));
        check
    }

    /// The runtime's own error, for as long as it fails.
    pub(crate) fn problem(&self) -> Option<Warning> {
        self.problem.borrow().clone()
    }

    /// The same, with its changes.
    pub(crate) fn problems(&self) -> watch::Receiver<Option<Warning>> {
        self.problem.subscribe()
    }

    /// Probes the runtime. The error says why it was not seen to work.
    pub(crate) async fn run(self: &Arc<Self>) -> Result<(), String> {
        let (this, asked) = (Arc::clone(self), Instant::now());
        let probed = tokio::spawn(async move {
            let mut last = this.last.lock().await;
            // Callers that have waited for the same probe share the next one.
            if let Some((_, result)) = last.as_ref().filter(|(begun, _)| *begun > asked) {
                return result.clone();
            }
            let (begun, result) = (Instant::now(), this.probe().await);
            *last = Some((begun, result.clone()));
            result
        });
        probed.await.map_err(|error| error.to_string())?
    }

    async fn probe(&self) -> Result<(), String> {
        let name = &self.name;
        let result = match runtime_probe::run_probe(&self.exe, &self.request).await {
            Ok(_) => Ok(()),
            Err(ProbeError::Slow) => return Err(format!("{name} does not answer in time")),
            Err(ProbeError::Failed(why)) => Err(format!("{name} fails: {why}")),
        };

        let found = result.as_ref().err().map(|why| {
            Warning::new(
                format!("containers cannot be started, checked or stopped: {why}"),
                format!("repair or reinstall the package {name}"),
            )
        });
        // The first text stays: later ones may differ by a time or an id, and each would be a write to the log.
        self.problem.send_if_modified(|known| {
            let has_changed = known.is_some() != found.is_some();
            if has_changed {
                *known = found;
            }
            has_changed
        });
        result
    }
}

/// Ends with the check.
async fn await_repairs(check: Weak<RuntimeCheck>, mut problems: watch::Receiver<Option<Warning>>) {
    while problems.wait_for(Option::is_some).await.is_ok() {
        tokio::time::sleep(RETRY_INTERVAL).await;
        let Some(check) = check.upgrade() else { return };
        let _ = check.run().await;
    }
}

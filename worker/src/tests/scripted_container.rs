//! Streams and pauses of a scripted container.

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use wsw_api::exec::{Command, Size};
use wsw_api::log::Stream;
use wsw_api::sandbox::Sandbox;
use wsw_runtime::{
    AttachStreams, ContainerFiles, Error, Exec, Interactive, ProcessStart, ReportRestart, Result,
    RunState, Stop, Streams,
};

/// Written as soon as the process runs.
pub(crate) const FIRST_OUTPUT: &str = "first";
/// More than any test writes.
const CHUNKS: usize = 16;

/// See the module's documentation.
#[derive(Default)]
pub(crate) struct ScriptedContainer {
    outputs: Mutex<Vec<mpsc::Sender<(Stream, Bytes)>>>,
    pub(crate) inputs: Mutex<Vec<mpsc::Receiver<Bytes>>>,
    /// Ids of the commands that a previous daemon process left running.
    pub(crate) execs: Mutex<Vec<String>>,
    run_state: watch::Sender<RunState>,
}

impl ScriptedContainer {
    /// Writes to all attached clients.
    pub(crate) fn write(&self, text: &'static str) {
        for output in &*self.outputs.lock() {
            // An error means that the client has gone.
            let _ = output.try_send((Stream::Stdout, Bytes::from_static(text.as_bytes())));
        }
    }

    /// Closes the output.
    pub(crate) fn close(&self) {
        self.outputs.lock().clear();
    }
}

fn unused<T>() -> Result<T> {
    Err(Error::Unsupported("not part of the script".into()))
}

/// Command that never ends.
struct RunningExec(Command);

#[async_trait]
impl Exec for RunningExec {
    fn command(&self) -> &Command {
        &self.0
    }
    fn pid(&self) -> u32 {
        7
    }
    async fn input_over(&self) {
        std::future::pending().await
    }
    async fn close_stdin(&self) {}
    async fn wait(&self) -> u32 {
        std::future::pending().await
    }
    async fn remove(&self) {}

    async fn finish(&self) {}
    async fn resize(&self, _: Size) -> Result<()> {
        unused()
    }
    async fn kill(&self) -> Result<()> {
        unused()
    }
}

#[async_trait]
impl Interactive for ScriptedContainer {
    async fn set_paused(&self, paused: bool) -> Result<()> {
        self.run_state.send_modify(|state| state.paused = paused);
        Ok(())
    }
    async fn restart(&self, _: Stop, _: ReportRestart<'_>) -> Result<ProcessStart> {
        unused()
    }
    fn run_state(&self) -> watch::Receiver<RunState> {
        self.run_state.subscribe()
    }
    async fn pids(&self) -> Result<Vec<u32>> {
        unused()
    }
    fn check_running(&self) -> Result<()> {
        Ok(())
    }
    async fn exec(
        &self,
        _: &str,
        _: &Command,
        _: Option<Size>,
    ) -> Result<(Arc<dyn Exec>, Streams)> {
        unused()
    }
    async fn execs(&self) -> Vec<(String, Arc<dyn Exec>)> {
        // A shim does not answer at once.
        tokio::task::yield_now().await;
        let ids = self.execs.lock().clone();
        let running = |id: String| {
            let exec: Arc<dyn Exec> = Arc::new(RunningExec(Command::default()));
            (id, exec)
        };
        ids.into_iter().map(running).collect()
    }
    async fn attach(&self, input: bool) -> Result<AttachStreams> {
        let (to_client, output) = mpsc::channel(CHUNKS);
        let (input_sender, from_client) = mpsc::channel(CHUNKS);
        self.outputs.lock().push(to_client);
        self.inputs.lock().push(from_client);
        Ok(AttachStreams {
            input: input.then_some(input_sender),
            output,
        })
    }
    async fn resize(&self, _: Size) -> Result<()> {
        unused()
    }
    async fn files(&self) -> Result<Arc<ContainerFiles>> {
        unused()
    }
    fn sandbox(&self) -> Option<Sandbox> {
        None
    }
}

//! Epoch ticker: interrupts running guests at a fixed interval.
//!
//! Owns: the end of each epoch.
//! Invariants: epochs advance while any guest is being polled. While none is, the thread is parked
//! and costs nothing.

use crate::background::Background;
use parking_lot::Mutex;
use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread::Thread,
    time::Duration,
};
use wasmtime::Engine;

/// Length of an epoch: the longest time that a spinning guest keeps a core from others. A shorter
/// one costs wake-ups, a longer one latency.
pub const EPOCH_INTERVAL: Duration = Duration::from_millis(2);

/// Thread that ends epochs.
pub struct Ticker {
    engines: Mutex<Vec<Engine>>,
    /// Number of guests that are being polled right now.
    running: AtomicUsize,
    parked: AtomicBool,
    thread: OnceLock<Thread>,
    background: OnceLock<Arc<Background>>,
}

impl Ticker {
    /// Creates the ticker without its threads: engines are created before the process enters its
    /// sandbox, threads afterwards.
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            engines: Mutex::default(),
            running: AtomicUsize::new(0),
            parked: AtomicBool::new(false),
            thread: OnceLock::new(),
            background: OnceLock::new(),
        })
    }

    /// Starts the ticker thread and the background threads; they run until the process exits.
    pub fn start(self: &Arc<Self>) -> std::io::Result<()> {
        let own = self.clone();
        let handle = std::thread::Builder::new()
            .name("ticker".to_owned())
            .stack_size(64 << 10)
            .spawn(move || own.run())?;
        let _ = self.thread.set(handle.thread().clone());
        let own = Arc::downgrade(self);
        let background = Background::start(move || {
            if let Some(ticker) = own.upgrade() {
                ticker.end_epoch();
            }
        })?;
        let _ = self.background.set(background);
        Ok(())
    }

    /// Creates and starts a ticker.
    #[cfg(test)]
    pub fn started() -> Arc<Self> {
        let ticker = Self::new();
        ticker.start().unwrap();
        ticker
    }

    /// Includes an engine: its epochs advance from now on.
    pub fn add(&self, engine: &Engine) {
        self.engines.lock().push(engine.clone());
    }

    fn run(&self) {
        loop {
            self.parked.store(true, Ordering::SeqCst);
            // A thread that raises `running` after this load sees `parked` and unparks this one.
            while self.running.load(Ordering::SeqCst) == 0 {
                std::thread::park();
            }
            self.parked.store(false, Ordering::SeqCst);
            std::thread::sleep(EPOCH_INTERVAL);
            self.end_epoch();
        }
    }

    /// Ends the epoch: every running guest yields at its next check.
    fn end_epoch(&self) {
        self.engines.lock().iter().for_each(Engine::increment_epoch);
    }

    /// Threads for guests that compute for a long time.
    pub fn background(&self) -> Option<&Arc<Background>> {
        self.background.get()
    }

    /// Marks a guest as being polled until the returned guard is dropped.
    pub fn enter_guest(&self) -> PollGuard<'_> {
        self.enter();
        PollGuard(self)
    }

    fn enter(&self) {
        if self.running.fetch_add(1, Ordering::SeqCst) == 0
            && self.parked.load(Ordering::SeqCst)
            && let Some(thread) = self.thread.get()
        {
            thread.unpark();
        }
    }

    fn leave(&self) {
        self.running.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Guard of a poll; also ends it when the guest's future panics.
pub struct PollGuard<'a>(&'a Ticker);

impl Drop for PollGuard<'_> {
    fn drop(&mut self) {
        self.0.leave();
    }
}

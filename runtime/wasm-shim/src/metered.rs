//! Future that polls a guest, and moves it to the background threads when it computes for a long
//! time.
//!
//! Owns: the choice of the threads that poll a guest. [`meter`] measures and interrupts each poll.
//! Invariants: guest code runs only in here. A task without tokens is not polled. Dropping this
//! future drops the guest: at once, or at the end of its slice if it runs in the background. A guest
//! whose slice is over yields until the I/O driver has been polled.

mod meter;

pub use meter::{interrupt_by_epochs, is_interrupted};

use crate::{background::GuestHandle, cpu::TaskCpu, ticker::Ticker};
use meter::{GuestFuture, Meter, Pause, Slice};
use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};
use tokio::{runtime::Handle, sync::oneshot};

/// CPU time that a guest may use on the guest runtime before it moves to the background: more
/// than an ordinary request needs.
const CREDIT_PERIOD: Duration = Duration::from_millis(10);
/// A guest regains credit for a quarter of the time that it waits, so one that computes for a fifth
/// of the time never moves.
const EARN: u32 = 4;

/// Guest with its accounting.
pub struct Metered<F: Future> {
    location: Location<F>,
    meter: Meter,
    pause: Pause,
    credit: Duration,
    waits_since: Option<Instant>,
}

enum Location<F: Future> {
    Foreground(GuestFuture<F>),
    /// The channel is dropped before the guest, whose future detects that.
    Background {
        back: oneshot::Receiver<BackgroundResult<F>>,
        _handle: GuestHandle,
    },
    /// The guest has exited.
    Finished,
}

/// Result from the background threads.
enum BackgroundResult<F: Future> {
    Finished(F::Output),
    /// The guest waits for an event.
    Waiting(GuestFuture<F>),
    Panicked(Box<dyn Any + Send>),
}

impl<F: Future> Metered<F> {
    pub fn new(guest: F, ticker: Arc<Ticker>, cpu: Arc<TaskCpu>) -> Self {
        Self {
            location: Location::Foreground(GuestFuture::new(guest, &cpu)),
            meter: Meter { ticker, cpu },
            pause: Pause::default(),
            credit: CREDIT_PERIOD,
            waits_since: None,
        }
    }
}

// The guest is pinned in its own box.
impl<F: Future> Unpin for Metered<F> {}

impl<F> Future for Metered<F>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        loop {
            match &mut this.location {
                Location::Foreground(guest) => {
                    ready!(this.pause.poll(&this.meter.cpu, cx));
                    if let Some(since) = this.waits_since.take() {
                        this.credit = CREDIT_PERIOD.min(this.credit + since.elapsed() / EARN);
                    }
                    let slice = this.meter.slice(guest, cx);
                    this.credit = this.credit.saturating_sub(slice.spent);
                    if slice.poll.is_ready() {
                        this.location = Location::Finished;
                        return slice.poll;
                    }
                    if !slice.interrupted {
                        this.waits_since = Some(Instant::now());
                    } else if this.credit.is_zero() {
                        this.move_to_background();
                        continue;
                    }
                    return Poll::Pending;
                }
                Location::Background { back, .. } => match ready!(Pin::new(back).poll(cx)) {
                    Ok(BackgroundResult::Finished(output)) => {
                        this.location = Location::Finished;
                        return Poll::Ready(output);
                    }
                    Ok(BackgroundResult::Waiting(guest)) => {
                        this.location = Location::Foreground(guest)
                    }
                    Ok(BackgroundResult::Panicked(panic)) => {
                        this.location = Location::Finished;
                        resume_unwind(panic)
                    }
                    // Unreachable: the background threads run until the process exits.
                    Err(_) => return Poll::Pending,
                },
                Location::Finished => return Poll::Pending,
            }
        }
    }
}

impl<F> Metered<F>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn move_to_background(&mut self) {
        let Some(background) = self.meter.ticker.background() else {
            return;
        };
        match std::mem::replace(&mut self.location, Location::Finished) {
            Location::Foreground(guest) => {
                let (send, back) = oneshot::channel();
                let run = BackgroundRun {
                    guest: Some(guest),
                    meter: self.meter.clone(),
                    pause: Pause::default(),
                    send: Some(send),
                };
                self.location = Location::Background {
                    back,
                    _handle: background.spawn(Box::pin(run), Handle::current()),
                };
            }
            other => self.location = other,
        }
    }
}

/// Guest that runs on the background threads.
struct BackgroundRun<F: Future> {
    guest: Option<GuestFuture<F>>,
    meter: Meter,
    pause: Pause,
    send: Option<oneshot::Sender<BackgroundResult<F>>>,
}

// The guest is pinned in its own box.
impl<F: Future> Unpin for BackgroundRun<F> {}

impl<F: Future> Future for BackgroundRun<F> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        if this.send.as_ref().is_none_or(oneshot::Sender::is_closed) {
            return Poll::Ready(());
        }
        ready!(this.pause.poll(&this.meter.cpu, cx));
        let Some(guest) = &mut this.guest else {
            return Poll::Ready(());
        };
        let back = match catch_unwind(AssertUnwindSafe(|| this.meter.slice(guest, cx))) {
            Ok(Slice {
                poll: Poll::Ready(output),
                ..
            }) => Some(BackgroundResult::Finished(output)),
            Ok(Slice {
                interrupted: true, ..
            }) => None,
            Ok(_) => this.guest.take().map(BackgroundResult::Waiting),
            Err(panic) => Some(BackgroundResult::Panicked(panic)),
        };
        match back {
            Some(back) => {
                // Drops the guest before its result becomes visible.
                this.guest = None;
                if let Some(send) = this.send.take() {
                    let _ = send.send(back);
                }
                Poll::Ready(())
            }
            None if this.send.as_ref().is_none_or(oneshot::Sender::is_closed) => Poll::Ready(()),
            None => Poll::Pending,
        }
    }
}

#[cfg(test)]
#[cfg(feature = "compiler")]
mod tests {
    use super::*;
    use crate::{
        cpu::{CpuLimit, nanos},
        target::host_config,
        ticker::EPOCH_INTERVAL,
    };
    use std::sync::atomic::{AtomicBool, Ordering};
    use tokio::sync::Semaphore;
    use wasmtime::{Engine, Linker, Module, Store};

    const SPIN: &str = r#"(module (func (export "_start") (loop br 0)))"#;

    type Flag = Arc<AtomicBool>;

    fn guest(
        ticker: &Arc<Ticker>,
        wat: &str,
        cpu: &Arc<TaskCpu>,
        gate: &Arc<Semaphore>,
    ) -> Metered<impl Future<Output = wasmtime::Result<()>> + Send + use<>> {
        observed_guest(ticker, wat, cpu, gate, &Flag::default())
    }

    fn observed_guest(
        ticker: &Arc<Ticker>,
        wat: &str,
        cpu: &Arc<TaskCpu>,
        gate: &Arc<Semaphore>,
        seen: &Flag,
    ) -> Metered<impl Future<Output = wasmtime::Result<()>> + Send + use<>> {
        let engine = Engine::new(&host_config()).unwrap();
        ticker.add(&engine);
        let module = Module::new(&engine, wat::parse_str(wat).unwrap()).unwrap();
        let mut store = Store::new(&engine, ());
        interrupt_by_epochs(&mut store);
        let mut linker = Linker::new(&engine);
        let gate = gate.clone();
        let pass = linker.func_wrap_async("t", "pass", move |_, (): ()| {
            let gate = gate.clone();
            Box::new(async move { gate.acquire().await.unwrap().forget() })
        });
        pass.unwrap();
        let seen = seen.clone();
        linker
            .func_wrap("t", "seen", move || i32::from(seen.load(Ordering::SeqCst)))
            .unwrap();
        let run = async move {
            let instance = linker.instantiate_async(&mut store, &module).await?;
            instance
                .get_typed_func::<(), ()>(&mut store, "_start")?
                .call_async(&mut store, ())
                .await
        };
        Metered::new(run, ticker.clone(), cpu.clone())
    }

    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
    }

    #[test]
    fn computing_guests_move_to_the_background() {
        let (ticker, cpu) = (Ticker::started(), Arc::new(TaskCpu::default()));
        runtime().block_on(async {
            let mut guest = Box::pin(guest(&ticker, SPIN, &cpu, &Arc::new(Semaphore::new(0))));
            let away = std::future::poll_fn(|cx| {
                assert!(guest.as_mut().poll(cx).is_pending());
                if matches!(guest.location, Location::Background { .. }) {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            });
            away.await;
            // The guest continues on the background threads.
            let before = cpu.spent();
            while cpu.spent() < before + 2 * nanos(CREDIT_PERIOD) {
                tokio::task::yield_now().await;
            }
            drop(guest);
            tokio::time::timeout(Duration::from_secs(60), cpu.all_gone())
                .await
                .unwrap();
        });
    }

    #[test]
    fn waiting_guests_return_to_the_runtime() {
        // Computes until it is seen in the background, then waits at the gate; three times.
        let wat = r#"(module (import "t" "pass" (func $pass)) (import "t" "seen" (func $seen (result i32))) (func (export "_start") (local $n i32)
          (local.set $n (i32.const 3))
          (loop $again
            (loop $work (br_if $work (i32.eqz (call $seen))))
            (call $pass)
            (br_if $again (local.tee $n (i32.sub (local.get $n) (i32.const 1)))))
          (if (global.get $trap) (then unreachable))) (global $trap i32 (i32.const 0)))"#;
        let ticker = Ticker::started();
        for (wat, traps) in [
            (wat.to_owned(), false),
            (wat.replace("(i32.const 0)))", "(i32.const 1)))"), true),
        ] {
            let (cpu, seen) = (
                Arc::new(TaskCpu::default()),
                Arc::new(AtomicBool::new(false)),
            );
            runtime().block_on(async {
                let gate = Arc::new(Semaphore::new(0));
                let mut guest = Box::pin(observed_guest(&ticker, &wat, &cpu, &gate, &seen));
                let mut returns = 0;
                let end = std::future::poll_fn(|cx| {
                    let polled = guest.as_mut().poll(cx);
                    match guest.location {
                        Location::Background { .. } => seen.store(true, Ordering::SeqCst),
                        // The guest waits only at the gate, once per round, after it was seen in
                        // the background.
                        Location::Foreground(_)
                            if guest.waits_since.is_some()
                                && seen.swap(false, Ordering::SeqCst) =>
                        {
                            returns += 1;
                            gate.add_permits(1);
                        }
                        _ => {}
                    }
                    polled
                });
                assert_eq!(end.await.is_err(), traps);
                assert_eq!(returns, 3);
                cpu.all_gone().await;
            });
        }
    }

    #[test]
    fn only_tasks_with_tokens_are_polled() {
        let limit = CpuLimit {
            quota: Duration::from_millis(1),
            period: Duration::from_secs(3_600),
        };
        let (ticker, cpu) = (Ticker::started(), Arc::new(TaskCpu::new(Some(limit))));
        runtime().block_on(async {
            let (free, gate) = (Arc::new(TaskCpu::default()), Arc::new(Semaphore::new(0)));
            let (guest, other) = (
                guest(&ticker, SPIN, &cpu, &gate),
                guest(&ticker, SPIN, &free, &gate),
            );
            // One guest stands still while the other continues.
            let out = async {
                loop {
                    let (limited, before) = (cpu.spent(), free.spent());
                    while free.spent() < before + nanos(10 * EPOCH_INTERVAL)
                        || limited == 0 && cpu.spent() == 0
                    {
                        tokio::time::sleep(Duration::from_millis(1)).await;
                    }
                    if limited > 0 && cpu.spent() == limited {
                        return;
                    }
                }
            };
            tokio::select! {
                _ = guest => panic!("it spins"),
                _ = other => panic!("it spins"),
                out = tokio::time::timeout(Duration::from_secs(60), out) => out.unwrap(),
            }
        });
    }
}

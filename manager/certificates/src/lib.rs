//! The leader's work for the certificates of routes: orders at an ACME authority, and the swarm's own.
//!
//! ```text
//! planner's agenda ──► keep ──► job ─┬─► acme ──► http ──► authority
//!        ▲                           │     └──► records ──► a job of the user's, dns
//!        │                           └─► internal
//!        └────────── Raft ◄── each step
//! ```
//! Invariants: a certificate has one job at a time. Its writes name the version that it has read, so those of
//! a former leader are refused.
//! Never: decides what is due (`wsw_planner::gateway::certificates`), logs a key.

mod acme;
mod dns;
mod http;
mod internal;
mod job;
mod records;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use job::{Job, now};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::Mutex;
use wsw_api::Result;
use wsw_api::gateway::certificate::INTERNAL;
use wsw_api::gateway::route::Tls;
use wsw_api::gateway::settings::Acme;
use wsw_manager::Manager;
use wsw_planner::Store;
use wsw_planner::gateway::Routing;
use wsw_planner::gateway::certificates::{Cause, Work, agenda, fail};

/// Jobs at a time that talk to an authority, and all jobs.
const MAX_ORDERS: usize = 4;
const MAX_JOBS: usize = 64;
/// Longest sleep: the wall clock may have been set meanwhile.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Least pause between two looks at the agenda, and its least ratio to the time that one takes.
const MIN_PAUSE: Duration = Duration::from_millis(10);
const REST: u32 = 20;
/// Pause after a write that was refused.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Certificates that the routes of a state need.
struct Wanted {
    view: Store,
    hosts: BTreeMap<String, Tls>,
    acme: Acme,
}

/// Does the work that is due whenever this manager leads. Runs until it is dropped.
pub async fn keep(manager: Manager) {
    let (mut applied, accounts) = (manager.applied(), Mutex::new(()));
    let (mut jobs, mut busy) = (FuturesUnordered::new(), BTreeMap::new());
    let mut wanted: Option<Wanted> = None;
    loop {
        applied.mark_unchanged();
        let begun = tokio::time::Instant::now();
        let mut sleep = CHECK_INTERVAL;
        if manager.leads() {
            let view = manager.store();
            wanted.take_if(|known| !view.has_same_routes(&known.view));
            let known = wanted.get_or_insert_with(|| {
                let routing = Routing::of(&view);
                let (hosts, acme) = (routing.certificates(), routing.settings.acme);
                Wanted {
                    view: view.clone(),
                    hosts,
                    acme,
                }
            });
            // An old state would keep replaced objects in memory.
            known.view = view.clone();
            for (at, host, work) in agenda(&view, &known.hosts, &known.acme, now()) {
                if at > now() {
                    sleep = sleep.min(Duration::from_nanos(at.since(now())));
                    break;
                }
                let is_order = work != Work::Remove && work != Work::Issue(INTERNAL.into());
                let orders = busy.values().filter(|is_order| **is_order).count();
                if busy.len() < MAX_JOBS
                    && !(is_order && orders >= MAX_ORDERS)
                    && !busy.contains_key(&host)
                {
                    busy.insert(host.clone(), is_order);
                    jobs.push(run(
                        Job::new(&manager, &accounts, &view, &host),
                        work,
                        known.acme.clone(),
                    ));
                }
            }
        } else {
            wanted = None;
            jobs.clear();
            busy.clear();
        }
        let pause = MIN_PAUSE.max(begun.elapsed() * REST);
        let (mut next, mut has_news) = (begun + sleep.max(pause), false);
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(next) => break,
                Ok(()) = applied.changed(), if !has_news => {}
                Some(host) = jobs.next() => drop(busy.remove(&host)),
            }
            (next, has_news) = (begun + pause, true);
        }
    }
}

/// Does one piece of work, and returns its host.
async fn run(mut job: Job<'_>, work: Work, settings: Acme) -> String {
    if let Err(error) = attempt(&mut job, work, &settings).await {
        tracing::debug!(host = job.own.host, %error, "cannot store a certificate");
        tokio::time::sleep(RETRY_DELAY).await;
    }
    job.own.host
}

async fn attempt(job: &mut Job<'_>, work: Work, settings: &Acme) -> Result<()> {
    let (issuer, result) = match work {
        Work::Remove => return job.remove().await,
        Work::Clean => {
            Box::pin(records::clean(job)).await;
            return job.store().await;
        }
        Work::Check => {
            Box::pin(acme::ask_for_advice(job, settings)).await;
            return job.store().await;
        }
        Work::Issue(issuer) if issuer == INTERNAL => (
            issuer,
            internal::issue(job)
                .await
                .map_err(|error| (Cause::Outage, error)),
        ),
        Work::Issue(issuer) => (issuer, Box::pin(acme::issue(job, settings)).await),
    };
    let host = job.own.host.clone();
    match result {
        Ok(issued) => {
            tracing::info!(host, issuer, "certificate issued");
            (job.own.issued, job.own.order, job.own.failure) = (Some(issued), None, None);
        }
        // The state has changed: the next job reads it again.
        Err((_, error)) if error.is::<wsw_api::Error>() => {
            return Err(wsw_api::Error::unavailable(error.to_string()));
        }
        Err((cause, error)) => {
            let reason = format!("{error:#}");
            tracing::warn!(host, issuer, reason, "no certificate");
            fail(&mut job.own, &issuer, cause, &reason, now());
        }
    }
    job.store().await
}

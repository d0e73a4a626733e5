//! The DNS records of an order: those that a job of the user's adds and removes, and those that the user
//! has yet to add.
//!
//! Invariant: a record is stored before its job is called, so it is removed also after a failure or a change
//! of the leader.

use crate::dns::{Resolver, Server};
use crate::job::{Job, now};
use anyhow::{Result, anyhow, bail};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use wsw_api::gateway::certificate::{Record, challenge_name};
use wsw_api::gateway::settings::{Acme, Solver};
use wsw_manager::job_calls::{self, Incomplete};
use wsw_planner::gateway::certificates::{await_removal, cleaned};
use wsw_planner::job_call::Call;

/// First and longest pause between two looks at a domain's servers.
const POLL_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(3));
/// Time after which a server that lags is reported. The order then goes on with the next attempt.
const LAG_PATIENCE: Duration = Duration::from_secs(15);
/// Wait for servers that the leader cannot ask, because they are down or a firewall is in the way. The
/// authority may well reach them.
const SILENCE_PATIENCE: Duration = Duration::from_secs(120);

fn call(job: &Job<'_>, action: &str, record: &Record) -> Call {
    Call {
        job: record.job.clone(),
        subject: job.own.host.clone(),
        variables: vec![
            ("WSW_ACTION", action.into()),
            ("WSW_NAME", record.name.clone()),
            ("WSW_VALUE", record.value.clone()),
        ],
    }
}

/// Has a job add the values, and waits until all servers of their zone have them.
pub async fn publish(
    job: &mut Job<'_>,
    service: &str,
    values: &[String],
    settings: &Acme,
) -> Result<()> {
    let resolver = Resolver::new(&settings.resolvers).await;
    let (name, servers) = resolver.follow(challenge_name(&job.own.host)).await?;
    for value in values {
        let is_it = |it: &Record| (it.job.as_str(), &it.name, &it.value) == (service, &name, value);
        let known = job.own.records.iter().find(|it| is_it(it)).cloned();
        let record = known.clone().unwrap_or_else(|| Record {
            job: service.to_owned(),
            name: name.clone(),
            value: value.clone(),
            is_added: false,
            attempts: 0,
            retry_at: Default::default(),
        });
        if known.is_none() {
            // One of another job or name is the user's to remove: the config has changed during the order.
            job.own.records.retain(|it| it.value != *value);
            job.own.records.push(record.clone());
            job.store().await?;
        }
        if !record.is_added {
            // A slow job may have ended meanwhile, and a provider may refuse a record that it has.
            if known.is_none() || !is_anywhere(&servers, &record).await {
                let added = job_calls::run(job.manager, &call(job, "add", &record)).await;
                added.map_err(|why| anyhow!(why.reason))?;
            }
            set_added(job, std::slice::from_ref(value), true);
            job.store().await?;
        }
    }
    let spread = await_spread(&servers, &name, values).await;
    if matches!(spread, Err((_, 0))) {
        // The job may have been wrong, and corrected meanwhile.
        set_added(job, values, false);
    }
    let Err((server, _)) = spread else {
        return Ok(());
    };
    bail!(
        "the name server {server} does not have the TXT record {name} that the job {service} has added; if that is a private copy of the zone, set acme-resolvers"
    )
}

async fn is_anywhere(servers: &[Server], record: &Record) -> bool {
    let answers = join_all(servers.iter().map(|server| server.texts(&record.name))).await;
    (answers.iter().flatten()).any(|texts| texts.contains(&record.value))
}

fn set_added(job: &mut Job<'_>, values: &[String], is_added: bool) {
    for record in job
        .own
        .records
        .iter_mut()
        .filter(|it| values.contains(&it.value))
    {
        record.is_added = is_added;
    }
}

/// The error has a server that lacks a value, and the number of those that have all.
async fn await_spread<'a>(
    servers: &'a [Server],
    name: &str,
    values: &[String],
) -> Result<(), (&'a str, usize)> {
    let (begun, mut pause) = (Instant::now(), POLL_BACKOFF.0);
    loop {
        let answers = join_all(servers.iter().map(|server| server.texts(name))).await;
        let has_all = |texts: &Vec<String>| values.iter().all(|value| texts.contains(value));
        let verdicts: Vec<_> = answers.iter().map(|it| it.as_ref().map(has_all)).collect();
        let ready = verdicts.iter().filter(|it| **it == Some(true)).count();
        match servers
            .iter()
            .zip(&verdicts)
            .find(|(_, it)| **it == Some(false))
        {
            Some((server, _)) if begun.elapsed() > LAG_PATIENCE => {
                return Err((&server.name, ready));
            }
            None if ready == servers.len() || begun.elapsed() > SILENCE_PATIENCE => return Ok(()),
            _ => sleep(pause).await,
        }
        pause = (pause * 2).min(POLL_BACKOFF.1);
    }
}

/// Has a job remove a record that is left over. Without one, the order that needs the records is given up.
pub async fn clean(job: &mut Job<'_>) {
    let Some(record) = job.own.leftover().cloned() else {
        job.own.order = None;
        return;
    };
    let result = job_calls::run(job.manager, &call(job, "remove", &record)).await;
    if let Err(Incomplete { reason, is_running }) = &result {
        tracing::warn!(name = record.name, reason, "TXT record not removed");
        if *is_running {
            return await_removal(&mut job.own, &record.value, now());
        }
    }
    cleaned(&mut job.own, &record.value, result.is_ok(), now());
}

/// Names the record that an authority has probably missed; none if it exists, or nobody says.
///
/// It is asked after a refusal only, because the leader may see other records than the authority does.
pub async fn missing(
    certificate: &str,
    solver: Option<&Solver>,
    settings: &Acme,
) -> Option<String> {
    let resolver = Resolver::new(&settings.resolvers).await;
    let record = match solver {
        Some(Solver::Job(_)) => return None,
        Some(Solver::Gateways(server)) => {
            let name = challenge_name(certificate);
            match resolver.delegation(&name).await?.first() {
                None => format!("{name} NS {server}"),
                Some(server) if resolver.addresses(server).await?.is_empty() => {
                    format!("{server} A")
                }
                Some(_) => return None,
            }
        }
        None if resolver.addresses(certificate).await?.is_empty() => format!("{certificate} A"),
        None => return None,
    };
    Some(format!("the DNS record {record} is missing"))
}

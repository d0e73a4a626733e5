//! The stored state on which the work for one certificate goes on.

use anyhow::{Context, anyhow};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::Mutex;
use wsw_api::control::Write;
use wsw_api::gateway::certificate::{Certificate, Issued, hosts};
use wsw_api::payload::PayloadData;
use wsw_api::time::SECOND;
use wsw_api::{Result, Time};
use wsw_manager::Manager;
use wsw_planner::Store;
use wsw_planner::gateway::certificates::renewal;
use wsw_x509::Served;

/// Longest wait for all gateways to have a challenge. One that is silent for longer gets no requests
/// from the authority either, probably.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// Time of the wall clock.
pub fn now() -> Time {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Time(since.as_nanos().try_into().unwrap_or(u64::MAX))
}

pub struct Job<'a> {
    pub manager: &'a Manager,
    /// Held while credentials are made, so that an issuer gets one account.
    accounts: &'a Mutex<()>,
    pub own: Certificate,
}

impl<'a> Job<'a> {
    pub fn new(manager: &'a Manager, accounts: &'a Mutex<()>, view: &Store, host: &str) -> Self {
        let mut own = view
            .certificate(host)
            .map(|it| (**it).clone())
            .unwrap_or_default();
        host.clone_into(&mut own.host);
        Self {
            manager,
            accounts,
            own,
        }
    }

    /// Stores the certificate as it is now.
    pub async fn store(&mut self) -> Result<()> {
        let write = Write::PutCertificate(Box::new(self.own.clone()));
        self.manager.write(write).await?;
        let view = self.manager.read().await?;
        self.own.version = view.certificate(&self.own.host).map_or(0, |it| it.version);
        Ok(())
    }

    pub async fn remove(&self) -> Result<()> {
        let (host, version) = (self.own.host.clone(), self.own.version);
        self.manager
            .write(Write::RemoveCertificate { host, version })
            .await?;
        self.manager.read().await.map(drop)
    }

    /// Waits until all gateways have the stored challenge.
    pub async fn confirmed(&self) {
        let mut confirmed = self.manager.confirmed();
        let all = confirmed.wait_for(|index| *index >= self.own.version);
        let _ = tokio::time::timeout(CONFIRM_TIMEOUT, all).await;
    }

    /// Returns the swarm's credentials at an issuer, and makes them if there are none.
    pub async fn credentials(
        &self,
        issuer: &str,
        make: impl Future<Output = anyhow::Result<Vec<u8>>>,
    ) -> anyhow::Result<PayloadData> {
        let _turn = self.accounts.lock().await;
        if let Some(known) = self.manager.read().await?.issuer(issuer) {
            return Ok(known.clone());
        }
        let new = PayloadData::new(make.await?);
        self.set_credentials(issuer, None, Some(new.clone()))
            .await?;
        Ok(new)
    }

    pub async fn set_credentials(
        &self,
        issuer: &str,
        old: Option<PayloadData>,
        new: Option<PayloadData>,
    ) -> Result<()> {
        let issuer = issuer.to_owned();
        self.manager
            .write(Write::SetIssuer { issuer, old, new })
            .await
            .map(drop)
    }

    /// Checks a new chain and its key.
    pub fn issued(&self, issuer: &str, chain: &str, key: &str) -> anyhow::Result<Issued> {
        let pem = format!("{chain}\n{key}").into_bytes();
        let read = Served::read(&pem)
            .map_err(|why| anyhow!(why))
            .context("the issued certificate")?;
        anyhow::ensure!(
            hosts(&self.own.host)
                .iter()
                .all(|host| read.names.contains(host)),
            "the issued certificate is for another host"
        );
        let time = |seconds: u64| Time(seconds.saturating_mul(SECOND));
        let (not_before, not_after) = (time(read.not_before), time(read.not_after));
        let renew_at = renewal(not_before, not_after);
        // It would be ordered again at once, and again.
        anyhow::ensure!(
            renew_at > now(),
            "the issued certificate is due for renewal already; check the leader's clock"
        );
        Ok(Issued {
            issuer: issuer.to_owned(),
            pem: PayloadData::new(pem),
            not_before,
            not_after,
            renew_at,
            check_at: None,
        })
    }
}

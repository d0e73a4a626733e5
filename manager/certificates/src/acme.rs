//! Orders at an ACME authority (RFC 8555), and its advice on renewals (RFC 9773).
//!
//! Invariants: an order and its key are stored before anything else is done with them. The authority is
//! told about a challenge only when the gateways have it, or the servers of its domain.

use crate::http::Client;
use crate::job::{Job, now};
use crate::records;
use anyhow::{Context, Result, anyhow, bail};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType, Error,
    ExternalAccountKey, Identifier, NewAccount, NewOrder, OrderStatus, Problem,
};
use rcgen::{CertificateParams, CustomExtension, DistinguishedName, KeyPair};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::time::Duration;
use wsw_api::Time;
use wsw_api::gateway::certificate::{Challenge, Issued, Order, hosts};
use wsw_api::gateway::settings::{Acme, Solver};
use wsw_api::payload::PayloadData;
use wsw_api::payload::PayloadKind;
use wsw_api::time::{Nanos, SECOND};
use wsw_planner::gateway::certificates::{Cause, advised_renewal};

/// First and longest pause between two looks at an order, and their number before other hosts get their turn.
const POLL_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
const MAX_POLLS: u32 = 30;
/// Shortest, usual and longest time until the authority is asked for advice again.
const ADVICE_INTERVALS: (Nanos, Nanos, Nanos) =
    (60 * SECOND, 6 * 3_600 * SECOND, 24 * 3_600 * SECOND);

/// An order that has come to its end without a certificate.
#[derive(Debug)]
struct Refused(String);

impl std::fmt::Display for Refused {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Begins or continues the order of a host.
pub async fn issue(job: &mut Job<'_>, settings: &Acme) -> Result<Issued, (Cause, anyhow::Error)> {
    let client = Client::new(&settings.ca)
        .await
        .map_err(|error| (Cause::Outage, error))?;
    let mut credentials = None;
    let attempt = async {
        let (account, stored) = account(job, &client, settings).await?;
        credentials = Some(stored);
        complete(job, &account, &client, settings).await
    };
    let error = match attempt.await {
        Ok(issued) => return Ok(issued),
        Err(error) => error,
    };
    let Some(Error::Api(problem)) = error.downcast_ref() else {
        let cause = if error.is::<Refused>() {
            Cause::Refused
        } else {
            Cause::Outage
        };
        return Err((cause, error));
    };
    let cause = match kind(problem) {
        "rateLimited" => Cause::Limited(
            client
                .retry_after()
                .and_then(|it| it.as_nanos().try_into().ok()),
        ),
        "badNonce" | "serverInternal" | "orderNotReady" => Cause::Outage,
        _ if is_account_gone(problem) => {
            job.own.order = None;
            // If this fails, the next attempt gets the same answer.
            let _ = job
                .set_credentials(&settings.directory, credentials, None)
                .await;
            Cause::Outage
        }
        _ if problem.status >= Some(500) => Cause::Outage,
        _ => Cause::Refused,
    };
    Err((cause, anyhow!(describe(problem))))
}

fn kind(problem: &Problem) -> &str {
    let kind = problem.r#type.as_deref().unwrap_or_default();
    kind.rsplit(':').next().unwrap_or_default()
}

/// Returns true if a new account is needed. RFC 8555 has no type of its own for a deactivated one.
fn is_account_gone(problem: &Problem) -> bool {
    let detail = problem.detail.as_deref().unwrap_or_default().to_lowercase();
    let is_deactivated = detail.contains("account") && detail.contains("deactivated");
    kind(problem) == "accountDoesNotExist" || (kind(problem) == "unauthorized" && is_deactivated)
}

fn describe(problem: &Problem) -> String {
    format!(
        "{}: {}",
        kind(problem),
        problem.detail.as_deref().unwrap_or_default()
    )
}

async fn account(
    job: &Job<'_>,
    client: &Client,
    settings: &Acme,
) -> Result<(Account, PayloadData)> {
    let builder = || Account::builder_with_http(Box::new(client.clone()));
    // The library panics for a URL that it cannot parse.
    settings
        .directory
        .parse::<http::Uri>()
        .context("acme-directory")?;
    let register = async {
        let contact = settings
            .email
            .as_ref()
            .map(|email| format!("mailto:{email}"));
        let contact = contact.as_deref();
        let new = NewAccount {
            contact: contact.as_slice(),
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let binding = binding(job, settings)?;
        let (_, credentials) = builder()
            .create(&new, settings.directory.clone(), binding.as_ref())
            .await?;
        Ok(serde_json::to_vec(&credentials)?)
    };
    let stored = job.credentials(&settings.directory, register).await?;
    let account = builder().from_credentials(serde_json::from_slice(stored.reveal())?);
    Ok((account.await?, stored))
}

/// Returns the key that binds a new account to one that the user has at the authority.
fn binding(job: &Job<'_>, settings: &Acme) -> Result<Option<ExternalAccountKey>> {
    let Some((id, name)) = settings.key_id.as_ref().zip(settings.key_secret.as_ref()) else {
        return Ok(None);
    };
    let view = job.manager.store();
    let secret = view.payload_by_name(PayloadKind::Secret, name);
    let secret = secret.with_context(|| format!("acme-key-secret: secret {name} not found"))?;
    // Authorities show it in either alphabet of Base64.
    let text = String::from_utf8_lossy(secret.spec.data.reveal());
    let text = text
        .trim()
        .trim_end_matches('=')
        .replace('+', "-")
        .replace('/', "_");
    let key = URL_SAFE_NO_PAD.decode(text).ok();
    let key = key.with_context(|| format!("acme-key-secret: secret {name} is no key in Base64"))?;
    Ok(Some(ExternalAccountKey::new(id.clone(), &key)))
}

/// Takes the order from whatever state it has to its certificate.
async fn complete(
    job: &mut Job<'_>,
    account: &Account,
    client: &Client,
    settings: &Acme,
) -> Result<Issued> {
    let (issuer, solver) = (&settings.directory, settings.solver(&job.own.host));
    let (mut order, key) = open(job, account, issuer).await?;
    let (mut pause, mut is_announced) = (POLL_BACKOFF.0, false);
    for _ in 0..MAX_POLLS {
        match order.state().status {
            OrderStatus::Pending if !is_announced => {
                match solver {
                    Some(solver) => announce_in_dns(job, &mut order, solver, settings).await?,
                    None => announce(job, &mut order).await?,
                }
                is_announced = true;
            }
            OrderStatus::Pending | OrderStatus::Processing => {}
            OrderStatus::Ready => {
                let request = params(&job.own.host)?.serialize_request(&key)?;
                order.finalize_csr(request.der()).await?;
                pause = POLL_BACKOFF.0;
                continue;
            }
            OrderStatus::Valid => {
                let chain = order.certificate().await?.unwrap_or_default();
                let issued = job.issued(issuer, &chain, &key.serialize_pem());
                let mut issued = issued.map_err(|error| anyhow!(Refused(format!("{error:#}"))))?;
                issued.check_at = Some(now());
                return Ok(issued);
            }
            OrderStatus::Invalid => {
                let reason = refusal(&mut order).await;
                let missing = records::missing(&job.own.host, solver, settings).await;
                bail!(Refused(
                    missing.map(|it| it + "; ").unwrap_or_default() + &reason
                ));
            }
        }
        // Authorities ask for seconds, though most orders take less.
        let asked = client.retry_after().filter(|_| pause >= POLL_BACKOFF.1);
        tokio::time::sleep(asked.unwrap_or(pause).clamp(pause, POLL_BACKOFF.1 * 2)).await;
        pause = (pause * 2).min(POLL_BACKOFF.1);
        order.refresh().await?;
    }
    bail!("the authority has not finished the order yet")
}

/// Returns the stored order, or a new one, with its key.
async fn open(
    job: &mut Job<'_>,
    account: &Account,
    issuer: &str,
) -> Result<(instant_acme::Order, KeyPair)> {
    if let Some(stored) = job.own.order.as_ref().filter(|it| it.issuer == issuer) {
        let key = KeyPair::from_pem(str::from_utf8(stored.key.reveal())?)?;
        return Ok((account.order(stored.url.clone()).await?, key));
    }
    let names = Vec::from_iter(hosts(&job.own.host).into_iter().map(Identifier::Dns));
    let mut new = NewOrder::new(&names);
    // A renewal is free of rate limits. Only its first order may say so.
    let advised =
        (job.own.issued.as_ref()).filter(|it| it.issuer == issuer && it.check_at.is_some());
    if let Some(replaced) = advised
        .filter(|_| job.own.failure.is_none())
        .and_then(identifier)
    {
        new = new.replaces(replaced);
    }
    let order = match account.new_order(&new).await {
        Err(Error::Unsupported(_)) => account.new_order(&NewOrder::new(&names)).await?,
        order => order?,
    };
    let key = KeyPair::generate()?;
    job.own.order = Some(Order {
        issuer: issuer.to_owned(),
        url: order.url().to_owned(),
        key: PayloadData::new(key.serialize_pem().into_bytes()),
        challenge: None,
    });
    job.store().await?;
    Ok((order, key))
}

/// Gives a challenge to the gateways, and tells the authority to check it.
async fn announce(job: &mut Job<'_>, order: &mut instant_acme::Order) -> Result<()> {
    let mut all = order.authorizations();
    let mut own = all
        .next()
        .await
        .context("the order has no authorization")??;
    if own.status != AuthorizationStatus::Pending {
        return Ok(());
    }
    let stored = job.own.order.as_ref().and_then(|it| it.challenge.clone());
    // The domain may have been taken out of `acme-dns` meanwhile.
    let stored = stored.filter(|it| !matches!(it, Challenge::Dns(_)));
    // One of the two ports may be closed to the authority.
    let refusals = job.own.failure.as_ref().map_or(0, |it| it.refusals);
    let uses_http = stored.as_ref().map_or(refusals.is_multiple_of(2), |it| {
        matches!(it, Challenge::Http { .. })
    });
    let kind = if uses_http {
        ChallengeType::Http01
    } else {
        ChallengeType::TlsAlpn01
    };
    let Some(mut offered) = own.challenge(kind.clone()) else {
        bail!(Refused(format!(
            "the authority does not offer the challenge {kind:?}"
        )));
    };
    if stored.is_none() {
        let proof = offered.key_authorization();
        let challenge = if uses_http {
            let (token, answer) = (offered.token.clone(), proof.as_str().to_owned());
            Challenge::Http { token, answer }
        } else {
            let (mut params, key) = (params(&job.own.host)?, KeyPair::generate()?);
            params.custom_extensions = vec![CustomExtension::new_acme_identifier(
                proof.digest().as_ref(),
            )];
            let pem = params.self_signed(&key)?.pem() + &key.serialize_pem();
            Challenge::TlsAlpn(PayloadData::new(pem.into_bytes()))
        };
        job.own.order.as_mut().context("no order")?.challenge = Some(challenge);
        job.store().await?;
    }
    if offered.status == ChallengeStatus::Pending {
        job.confirmed().await;
        offered.set_ready().await?;
    }
    Ok(())
}

/// Publishes the TXT records of all open authorizations at once, and tells the authority to check them.
async fn announce_in_dns(
    job: &mut Job<'_>,
    order: &mut instant_acme::Order,
    solver: &Solver,
    settings: &Acme,
) -> Result<()> {
    let mut values = Vec::new();
    let mut all = order.authorizations();
    while let Some(mut own) = all.next().await.transpose()? {
        if own.status == AuthorizationStatus::Pending {
            let offered = own.challenge(ChallengeType::Dns01);
            let missing = || {
                anyhow!(Refused(
                    "the authority does not offer the challenge DNS-01".into()
                ))
            };
            values.push(offered.ok_or_else(missing)?.key_authorization().dns_value());
        }
    }
    // An authority may shuffle them, and the next attempt must wait for the same run of a job.
    values.sort();
    let stored = &mut job.own.order.as_mut().context("no order")?.challenge;
    if !matches!(stored, Some(Challenge::Dns(known)) if values.iter().all(|it| known.contains(it)))
    {
        *stored = Some(Challenge::Dns(values.clone()));
        job.store().await?;
    }
    match solver {
        Solver::Gateways(_) => job.confirmed().await,
        Solver::Job(name) => records::publish(job, name, &values, settings).await?,
    }
    let mut all = order.authorizations();
    while let Some(mut own) = all.next().await.transpose()? {
        if own.status == AuthorizationStatus::Pending
            && let Some(mut offered) = own.challenge(ChallengeType::Dns01)
            && offered.status == ChallengeStatus::Pending
        {
            offered.set_ready().await?;
        }
    }
    Ok(())
}

/// Finds out why an order is invalid.
async fn refusal(order: &mut instant_acme::Order) -> String {
    let general = order.state().error.as_ref().map(describe);
    let mut all = order.authorizations();
    while let Some(Ok(own)) = all.next().await {
        if let Some(problem) = own.challenges.iter().find_map(|it| it.error.as_ref()) {
            return describe(problem);
        }
    }
    general.unwrap_or_else(|| "the order has expired".into())
}

fn params(name: &str) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts(name))?;
    params.distinguished_name = DistinguishedName::new();
    Ok(params)
}

fn identifier(issued: &Issued) -> Option<CertificateIdentifier<'static>> {
    let leaf = CertificateDer::from_pem_slice(issued.pem.reveal()).ok()?;
    Some(CertificateIdentifier::try_from(&leaf).ok()?.into_owned())
}

/// Updates the time of renewal. Without an answer it stays as it is.
pub async fn ask_for_advice(job: &mut Job<'_>, settings: &Acme) {
    let ask = async {
        let own = job.own.issued.as_ref().and_then(identifier);
        let own = own.ok_or(Error::Unsupported(
            "certificates without the id of their issuer's key",
        ))?;
        let (account, _) = account(job, &Client::new(&settings.ca).await?, settings).await?;
        anyhow::Ok(account.renewal_info(&own).await?)
    };
    let answer = ask.await;
    let Some(issued) = &mut job.own.issued else {
        return;
    };
    let (shortest, usual, longest) = ADVICE_INTERVALS;
    let pause = match answer {
        Ok((advice, pause)) => {
            let time =
                |at: time::OffsetDateTime| Time(at.unix_timestamp_nanos().try_into().unwrap_or(0));
            let window = (
                time(advice.suggested_window.start),
                time(advice.suggested_window.end),
            );
            issued.renew_at = advised_renewal(issued, window, rand::random());
            Some(
                pause
                    .as_nanos()
                    .try_into()
                    .unwrap_or(longest)
                    .clamp(shortest, longest),
            )
        }
        Err(error) if matches!(error.downcast_ref(), Some(Error::Unsupported(_))) => None,
        Err(_) => Some(usual),
    };
    issued.check_at = pause.map(|pause| now().after(pause));
}

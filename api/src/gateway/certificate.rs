//! Certificates of routes, and the orders for them, as the managers store them.
//!
//! Invariant: each step of an order is stored before the next one, so that a new leader continues it.
//! Times are those of the wall clock, as in the certificates themselves.

use crate::payload::PayloadData;
use crate::time::Time;
use serde::{Deserialize, Serialize};

/// Name of the swarm's own authority. Other issuers go by the URL of their ACME directory.
pub const INTERNAL: &str = "internal";

/// The credentials of that authority are the PEM of its certificate, and from this text on that of its key.
pub const KEY_START: &str = "-----BEGIN PRIVATE KEY-----";

/// First label of the name at which an authority looks for the challenge DNS-01.
pub const CHALLENGE_LABEL: &str = "_acme-challenge";

/// Returns the hosts that a certificate of this name is for.
pub fn hosts(name: &str) -> Vec<String> {
    match name.strip_prefix('.') {
        Some(domain) => vec![domain.to_owned(), format!("*.{domain}")],
        None => vec![name.to_owned()],
    }
}

/// Returns the DNS name for the challenges of a certificate or a domain.
pub fn challenge_name(name: &str) -> String {
    format!("{CHALLENGE_LABEL}.{}", name.trim_start_matches(['*', '.']))
}

/// State of one certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// Its name: a host, or `.DOMAIN` for a domain and its wildcard.
    pub host: String,
    /// Raft index of the last change; zero before the first. `apply` sets it.
    pub version: u64,
    pub issued: Option<Issued>,
    pub order: Option<Order>,
    /// Set until an attempt succeeds.
    pub failure: Option<Failure>,
    /// Stored before a job is asked to add them, and until one has removed them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub records: Vec<Record>,
}

/// TXT record that a job of the user's sets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub job: String,
    pub name: String,
    pub value: String,
    pub is_added: bool,
    /// Failed attempts to remove it, and the time of the next one.
    pub attempts: u32,
    pub retry_at: Time,
}

impl Certificate {
    /// Returns the record that no order needs any more and is to be removed first.
    pub fn leftover(&self) -> Option<&Record> {
        let needed = match self.order.as_ref().and_then(|it| it.challenge.as_ref()) {
            Some(Challenge::Dns(values)) => &values[..],
            _ => &[],
        };
        let unused = self.records.iter().filter(|it| !needed.contains(&it.value));
        unused.min_by_key(|record| record.retry_at)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Issued {
    pub issuer: String,
    /// Chain and private key.
    pub pem: PayloadData,
    pub not_before: Time,
    pub not_after: Time,
    pub renew_at: Time,
    /// Time to ask the issuer about `renew_at` (RFC 9773); none if it gives no advice.
    pub check_at: Option<Time>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    pub issuer: String,
    pub url: String,
    /// PEM of the private key that is being certified.
    pub key: PayloadData,
    pub challenge: Option<Challenge>,
}

/// Proof that the swarm controls a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Challenge {
    /// HTTP-01.
    Http { token: String, answer: String },
    /// TLS-ALPN-01: PEM of a certificate and its key.
    TlsAlpn(PayloadData),
    /// DNS-01: the values of the TXT records. A domain and its wildcard need one each.
    Dns(Vec<String>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub issuer: String,
    pub reason: String,
    /// Failed attempts in a row, and those among them in which the issuer refused the host.
    pub attempts: u32,
    pub refusals: u32,
    pub retry_at: Time,
}

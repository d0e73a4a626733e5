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

/// State of the certificate for one host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    pub host: String,
    /// Raft index of the last change; zero before the first. `apply` sets it.
    pub version: u64,
    pub issued: Option<Issued>,
    pub order: Option<Order>,
    /// Set until an attempt succeeds.
    pub failure: Option<Failure>,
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

/// Proof that the swarm controls a host, which every gateway gives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Challenge {
    /// HTTP-01.
    Http { token: String, answer: String },
    /// TLS-ALPN-01: PEM of a certificate and its key.
    TlsAlpn(PayloadData),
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

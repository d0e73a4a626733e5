//! `swarm join`: how this node becomes part of an existing cluster; and certificate renewal for a
//! node that is part of one.
//!
//! Owns: the order of a join: check the request, get a certificate from a manager, write the
//! identity, bind the port, then write the membership record.
//! Invariant: an error before the record is written leaves this node as it was.

use crate::seams::{Dialer, JoinDialer};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use wsw_api::feature::LATEST_LEVEL;
use wsw_api::join::{JoinRequest, MemberCertificate};
use wsw_api::spec::Availability;
use wsw_api::{Error, Result};
use wsw_dockerapi::backend::JoinSwarm;
use wsw_manager::identity::token::Token;
use wsw_manager::identity::{Identity, Secret, ca};
use wsw_net::Credentials;
use wsw_settings::{DEFAULT_PORT, address};

/// moby's time-out of a join.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
/// Longest wait for a manager's new certificate; then the next manager is tried.
const RENEW_TIMEOUT: Duration = Duration::from_secs(5);
/// Addresses that one request may name.
const MAX_REMOTES: usize = 16;

/// A cluster to join: its token, and managers of it.
pub struct Target {
    token: Token,
    remotes: Vec<SocketAddr>,
}

impl Target {
    /// Checks the token and the addresses that the user gave.
    pub async fn parse(request: &JoinSwarm) -> Result<Self> {
        if request.remote_addrs.is_empty() {
            return Err(Error::invalid("at least 1 RemoteAddr is required to join"));
        }
        if request.remote_addrs.len() > MAX_REMOTES {
            return Err(Error::invalid(format!(
                "RemoteAddrs: at most {MAX_REMOTES} are asked"
            )));
        }
        let mut remotes = Vec::new();
        // Before the addresses are resolved, which may take long.
        let token = parse_token(&request.join_token)?;
        for text in &request.remote_addrs {
            remotes.push(
                address::remote(text, DEFAULT_PORT)
                    .await
                    .map_err(|error| Error::invalid(format!("{error:#}")))?,
            );
        }
        Ok(Self { token, remotes })
    }

    /// A cluster whose managers have these addresses.
    pub fn at(token: &str, remotes: Vec<SocketAddr>) -> Result<Self> {
        let token = parse_token(token)?;
        Ok(Self { token, remotes })
    }

    /// First manager, for choosing an address that it can reach.
    pub fn first(&self) -> Option<SocketAddr> {
        self.remotes.first().copied()
    }

    /// All managers that were named.
    pub fn remotes(&self) -> &[SocketAddr] {
        &self.remotes
    }

    /// Sends the request to one manager after the other, until one answers for good. `key` is the
    /// private key that the request is signed with.
    pub async fn join(
        self,
        dialer: &dyn JoinDialer,
        request: &JoinRequest,
        key: String,
    ) -> Result<Admission> {
        let mut last = Error::unavailable("no manager was asked");
        for remote in &self.remotes {
            let answered = tokio::time::timeout(
                JOIN_TIMEOUT,
                dialer.request_join(*remote, &self.token, request),
            )
            .await;
            let outcome = match answered {
                Ok(Ok((answer, root))) => answer.map(|joined| (joined, root)),
                Ok(Err(error)) => Err(self.to_swarm_error(error)),
                Err(_) => Err(Error::unavailable(
                    "Timeout was reached before node joined.",
                )),
            };
            match outcome {
                Ok((joined, root)) => {
                    let mut managers: Vec<SocketAddr> = joined
                        .managers
                        .iter()
                        .filter_map(|addr| addr.parse().ok())
                        .collect();
                    // The address that a manager advertises may not be reachable from here; this
                    // one is.
                    if !managers.contains(remote) {
                        managers.push(*remote);
                    }
                    let identity = identity(&joined, root, key)?;
                    return Ok(Admission {
                        identity,
                        joined,
                        managers,
                    });
                }
                Err(error) if error.is_retryable() => last = error,
                Err(error) => return Err(error),
            }
        }
        Err(last)
    }

    fn to_swarm_error(&self, error: wsw_net::Error) -> Error {
        match error {
            wsw_net::Error::Untrusted(_, reason) if reason.contains("fingerprint") => {
                Error::invalid(format!(
                    "error while validating Root CA Certificate: {reason}. Expected: {}",
                    self.token.expected()
                ))
            }
            wsw_net::Error::Unreachable(addr, reason) => {
                let text = format!(
                    "rpc error: code = Unavailable desc = connection error: desc = \"transport: Error while dialing: dial udp {addr}: {reason}\"; check that the manager runs, and that no firewall on the way blocks UDP port {}",
                    addr.port()
                );
                Error::unavailable(text)
            }
            wsw_net::Error::Refused(reason) => {
                Error::unavailable(format!("rpc error: code = Unavailable desc = {reason}"))
            }
            other => Error::unavailable(format!("rpc error: code = Unavailable desc = {other}")),
        }
    }
}

/// A cluster's answer to a join request.
pub struct Admission {
    pub identity: Identity,
    pub joined: MemberCertificate,
    /// Addresses at which managers are reachable.
    pub managers: Vec<SocketAddr>,
}

fn parse_token(text: &str) -> Result<Token> {
    Token::parse(text).ok_or_else(|| Error::invalid("invalid join token"))
}

/// Request of a member for a new certificate of its key.
pub fn renewal_request(identity: &Identity) -> Result<JoinRequest> {
    let csr =
        ca::request_again(&identity.key.0).map_err(|error| Error::internal(error.to_string()))?;
    let (hostname, addr) = (String::new(), String::new());
    Ok(JoinRequest {
        token: String::new(),
        csr,
        hostname,
        addr,
        availability: Availability::Active,
        feature_level: LATEST_LEVEL,
        clock: None,
        worker_only: false,
    })
}

/// Gets a new certificate for the same key from one of the managers, in the role that the state
/// gives this node.
pub async fn renew(
    identity: &Identity,
    dialer: &dyn Dialer,
    managers: &[SocketAddr],
) -> Result<(Identity, MemberCertificate)> {
    let request = renewal_request(identity)?;
    let mut last = Error::unavailable("no manager was asked");
    for manager in managers {
        let answered = tokio::time::timeout(
            RENEW_TIMEOUT,
            dialer.request_certificate(*manager, &request),
        )
        .await;
        match answered {
            Ok(Ok(Ok(joined)))
                if joined.node == identity.node && joined.cluster == identity.cluster =>
            {
                let renewed = Identity {
                    certificate: joined.certificate.clone(),
                    ..identity.clone()
                };
                let credentials =
                    Credentials::from_pem(&renewed.root, &renewed.certificate, &renewed.key.0);
                credentials
                    .and_then(|credentials| credentials.check())
                    .map_err(|error| Error::unavailable(error.to_string()))?;
                return Ok((renewed, joined));
            }
            Ok(Ok(Ok(_))) => last = Error::unavailable("the certificate is another node's"),
            Ok(Ok(Err(refusal))) => last = refusal,
            Ok(Err(error)) => last = Error::unavailable(error.to_string()),
            Err(_) => last = Error::unavailable(format!("{manager}: no answer in time")),
        }
    }
    Err(last)
}

/// Identity of an admitted node, after its certificate was compared with the answer.
fn identity(joined: &MemberCertificate, root: Vec<u8>, key: String) -> Result<Identity> {
    let wrong = |what: &dyn std::fmt::Display| {
        Error::unavailable(format!("the manager's answer cannot be used: {what}"))
    };
    let root = pem(&root);
    let credentials =
        Credentials::from_pem(&root, &joined.certificate, &key).map_err(|error| wrong(&error))?;
    credentials.check().map_err(|error| wrong(&error))?;
    let own = credentials.own();
    if (own.node, own.cluster, own.role) != (joined.node, joined.cluster, joined.role) {
        return Err(wrong(
            &"its certificate names another node, cluster or role",
        ));
    }
    Identity::new(
        joined.node,
        joined.cluster,
        root,
        joined.certificate.clone(),
        Secret(key),
    )
    .map_err(|error| Error::internal(error.to_string()))
}

fn pem(der: &[u8]) -> String {
    use base64::Engine;
    let body = base64::engine::general_purpose::STANDARD.encode(der);
    let lines: Vec<&str> = body
        .as_bytes()
        .chunks(64)
        .filter_map(|line| std::str::from_utf8(line).ok())
        .collect();
    format!(
        "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
        lines.join("\n")
    )
}

/// Removes what is left of an earlier swarm, then writes the identity.
pub fn save(identity: &Identity, data_root: &Path) -> Result<()> {
    wsw_manager::wipe(data_root)
        .and_then(|()| identity.save(data_root))
        .map_err(|error| Error::internal(format!("the identity cannot be written: {error}")))
}

//! Identity of a peer in its certificate: CN node id, OU role, O cluster id.
//!
//! Never: grants rights. The role in a certificate is an upper limit; the role in the cluster's
//! state is checked by the [`crate::Gate`].

use crate::error::Error;
use rustls::pki_types::CertificateDer;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use wsw_api::spec::NodeRole;
use wsw_api::time::{SECOND, Time};
use wsw_api::trust::BACKDATE_SECONDS;
use wsw_api::{ClusterId, NodeId};
use x509_parser::prelude::{FromDer, X509Certificate};

/// Role names in certificates, the same as SwarmKit's.
const MANAGER: &str = "swarm-manager";
const WORKER: &str = "swarm-worker";

/// Identity of a node in its certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub node: NodeId,
    pub cluster: ClusterId,
    pub role: NodeRole,
    /// Start of the certificate's validity.
    pub from: SystemTime,
    /// End of the certificate's validity.
    pub expires: SystemTime,
    /// Cluster time at which the certificate was issued.
    pub issued: Time,
}

impl Peer {
    /// Attribute of the subject (`description`) with the time of issue in seconds, for a certificate
    /// in which it does not follow from the start of the validity.
    pub const ISSUED: [u64; 4] = [2, 5, 4, 13];

    /// Reads a certificate whose chain was verified.
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Result<Self, Error> {
        let (rest, parsed) = X509Certificate::from_der(certificate).map_err(|error| {
            credentials_error(format!("the certificate cannot be read: {error}"))
        })?;
        if !rest.is_empty() {
            return Err(credentials_error("there is more than a certificate"));
        }
        let subject = parsed.subject();
        let text = |what: &str, found: Option<&x509_parser::x509::AttributeTypeAndValue<'_>>| {
            found
                .and_then(|value| value.as_str().ok())
                .map(str::to_owned)
                .ok_or_else(|| credentials_error(format!("the certificate names no {what}")))
        };
        let node = text("node (CN)", subject.iter_common_name().next())?;
        let cluster = text("cluster (O)", subject.iter_organization().next())?;
        let role = text("role (OU)", subject.iter_organizational_unit().next())?;
        let role = match role.as_str() {
            MANAGER => NodeRole::Manager,
            WORKER => NodeRole::Worker,
            other => {
                return Err(credentials_error(format!(
                    "the certificate's role is {other:?}; {MANAGER} and {WORKER} are known"
                )));
            }
        };
        let at =
            |seconds: i64| UNIX_EPOCH + Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
        let from = u64::try_from(parsed.validity().not_before.timestamp()).unwrap_or(0);
        let issued = subject
            .iter_attributes()
            .find(|it| {
                it.attr_type()
                    .iter()
                    .is_some_and(|arcs| arcs.eq(Self::ISSUED))
            })
            .and_then(|it| it.as_str().ok()?.parse::<u64>().ok())
            .unwrap_or(from.saturating_add(BACKDATE_SECONDS));
        Ok(Self {
            node: node
                .parse()
                .map_err(|error| credentials_error(format!("the certificate's CN: {error}")))?,
            cluster: cluster
                .parse()
                .map_err(|error| credentials_error(format!("the certificate's O: {error}")))?,
            role,
            from: at(parsed.validity().not_before.timestamp()),
            expires: at(parsed.validity().not_after.timestamp()),
            issued: Time(issued.saturating_mul(SECOND)),
        })
    }
}

fn credentials_error(text: impl Into<String>) -> Error {
    Error::Credentials(text.into())
}

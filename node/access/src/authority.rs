//! The authority of the port for users. It is not the swarm's root, whose rotation would break every context.
//!
//! Invariant: a user's certificate is for clients only, so it cannot stand for a manager.

use crate::lenient::Lenient;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use std::io;
use std::sync::Arc;
use time::OffsetDateTime;
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use tokio_rustls::rustls::server::{Acceptor, WebPkiClientVerifier};
use tokio_rustls::rustls::{RootCertStore, ServerConfig};
use tokio_rustls::server::TlsStream;
use wsw_api::access::Access;
use wsw_api::id::UserId;
use wsw_api::payload::PayloadData;
use wsw_api::time::{DAY, HOUR, Nanos, SECOND, Time};
use wsw_api::{Error, Result};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::AttributeTypeAndValue;

const AUTHORITY_LIFETIME: Nanos = 20 * 365 * DAY;
/// A manager's certificate is made for one connection. It is valid for so long before and after, for clients
/// whose clocks are wrong.
const SERVER_MARGIN: Nanos = 30 * DAY;
/// Backdating of a user's certificate, for a manager whose clock is behind.
const BACKDATE_PERIOD: Nanos = HOUR;
/// Characters of a token's subject in a certificate.
const MAX_SUBJECT: usize = 255;

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// What a user's certificate says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub user: UserId,
    /// For the audit log only, which names a user that is gone, too.
    pub name: String,
    /// Subject of the ID token that it was made for: several people may log in as one user.
    pub subject: String,
    pub expires_at: Time,
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::internal(format!("certificate authority for users: {error}"))
}

fn params(name: &str, from: Time, until: Time) -> Result<CertificateParams> {
    let date =
        |time: Time| OffsetDateTime::from_unix_timestamp_nanos(time.0.into()).map_err(failed);
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_before, params.not_after) = (date(from)?, date(until)?);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    Ok(params)
}

fn before(now: Time, period: Nanos) -> Time {
    Time(now.0.saturating_sub(period))
}

fn issuer(access: &Access) -> Result<Issuer<'static, KeyPair>> {
    let key = KeyPair::from_pem(&String::from_utf8_lossy(access.authority_key.reveal()));
    Issuer::from_ca_cert_pem(&access.authority, key.map_err(failed)?).map_err(failed)
}

/// Returns settings with a new authority.
pub fn new_authority(now: Time) -> Result<Access> {
    let key = KeyPair::generate().map_err(failed)?;
    let mut params = params(
        "wsw users",
        before(now, SERVER_MARGIN),
        now.after(AUTHORITY_LIFETIME),
    )?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(Access {
        authority: params.self_signed(&key).map_err(failed)?.pem(),
        authority_key: PayloadData::new(key.serialize_pem().into_bytes()),
        ..Access::default()
    })
}

/// Issues a user's certificate for the key of a request, of which nothing else is taken.
pub fn certify(access: &Access, request: &str, identity: &Identity, now: Time) -> Result<String> {
    let request = CertificateSigningRequestParams::from_pem(request)
        .map_err(|error| Error::invalid(format!("CertificateRequest: {error}")))?;
    let until = identity.expires_at.min(now.after(AUTHORITY_LIFETIME));
    let mut params = params(
        &identity.user.to_string(),
        before(now, BACKDATE_PERIOD),
        until,
    )?;
    (params.distinguished_name).push(DnType::OrganizationName, identity.name.as_str());
    if !identity.subject.is_empty() {
        let subject: String = identity.subject.chars().take(MAX_SUBJECT).collect();
        params
            .distinguished_name
            .push(DnType::OrganizationalUnitName, subject);
    }
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    let certificate = params.signed_by(&request.public_key, &issuer(access)?);
    Ok(certificate.map_err(failed)?.pem())
}

/// Agrees on TLS with a client, whose certificate may be missing or expired. The manager's certificate is for the name that
/// the client asks for, and for `hosts`, so any name in DNS works without being configured.
pub async fn accept(
    access: &Access,
    stream: TcpStream,
    mut hosts: Vec<String>,
    now: Time,
) -> io::Result<(TlsStream<TcpStream>, Option<Identity>)> {
    let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    hosts.extend(hello.client_hello().server_name().map(str::to_owned));
    let config = server_config(access, hosts, now).map_err(io::Error::other)?;
    let stream = hello.into_stream(Arc::new(config)).await?;
    let chain = stream.get_ref().1.peer_certificates();
    let identity = chain.and_then(<[_]>::first).and_then(identify);
    Ok((stream, identity))
}

fn server_config(access: &Access, hosts: Vec<String>, now: Time) -> Result<ServerConfig, AnyError> {
    let key = KeyPair::generate()?;
    let mut params = params(
        "wsw manager",
        before(now, SERVER_MARGIN),
        now.after(SERVER_MARGIN),
    )?;
    params.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    let own = params.signed_by(&key, &issuer(access)?)?;
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(access.authority.as_bytes())?)?;
    let provider = Arc::new(ring::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::new(Lenient(clients.build()?)))
        .with_single_cert(vec![own.der().clone()], key.into())?;
    // Hijacked streams need it.
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn identify(certificate: &CertificateDer<'_>) -> Option<Identity> {
    fn text<'a>(attribute: Option<&'a AttributeTypeAndValue<'_>>) -> Option<&'a str> {
        attribute?.as_str().ok()
    }
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let name = parsed.subject();
    let end = u64::try_from(parsed.validity().not_after.timestamp()).ok()?;
    let user = text(name.iter_common_name().next())?.parse().ok()?;
    let subject = text(name.iter_organizational_unit().next());
    Some(Identity {
        user,
        name: text(name.iter_organization().next())
            .unwrap_or_default()
            .to_owned(),
        subject: subject.unwrap_or_default().to_owned(),
        expires_at: Time(end.saturating_mul(SECOND)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_gives_only_its_key() {
        let now = Time(1_800_000_000 * SECOND);
        let mut asked = CertificateParams::new(["manager.example.com".to_owned()]).unwrap();
        asked.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let request = asked
            .serialize_request(&KeyPair::generate().unwrap())
            .unwrap();
        let identity = Identity {
            user: UserId::from_bytes([7; 16]),
            name: "ana".into(),
            subject: "repo:shop".into(),
            expires_at: now.after(HOUR),
        };
        let access = new_authority(now).unwrap();
        let pem = certify(&access, &request.pem().unwrap(), &identity, now).unwrap();
        let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        assert_eq!(identify(&certificate).as_ref(), Some(&identity));
        let (_, parsed) = X509Certificate::from_der(&certificate).unwrap();
        assert!(parsed.subject_alternative_name().unwrap().is_none());
        assert!(
            !parsed
                .extended_key_usage()
                .unwrap()
                .unwrap()
                .value
                .server_auth
        );
        let error = certify(&access, "text", &identity, now).unwrap_err();
        assert!(error.message.starts_with("CertificateRequest: "));
    }
}

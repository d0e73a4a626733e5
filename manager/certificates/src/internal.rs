//! The swarm's own authority, for names that no public one certifies.
//!
//! Never: uses the root of the nodes' certificates. Users put this one in their browsers.

use crate::job::Job;
use anyhow::Result;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use time::{Duration, OffsetDateTime};
use wsw_api::gateway::certificate::{INTERNAL, Issued, KEY_START};

const ROOT_LIFETIME: Duration = Duration::days(30 * 365);
const LIFETIME: Duration = Duration::days(90);
/// Certificates are valid for clients whose clocks are this far behind.
const BACKDATING: Duration = Duration::hours(1);

pub async fn issue(job: &Job<'_>) -> Result<Issued> {
    let stored = job.credentials(INTERNAL, async { root() }).await?;
    let stored = str::from_utf8(stored.reveal())?;
    let (root, key) = stored.split_at(stored.find(KEY_START).unwrap_or_default());
    let issuer = Issuer::from_ca_cert_pem(root, KeyPair::from_pem(key)?)?;
    let mut params = params(vec![job.own.host.clone()], LIFETIME)?;
    // With an empty subject, the names would have to be a critical extension.
    params
        .distinguished_name
        .push(DnType::OrganizationName, "wsw");
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate()?;
    job.issued(
        INTERNAL,
        &params.signed_by(&key, &issuer)?.pem(),
        &key.serialize_pem(),
    )
}

/// Makes the PEM of a root certificate, followed by that of its key.
fn root() -> Result<Vec<u8>> {
    let mut params = params(Vec::new(), ROOT_LIFETIME)?;
    // It is never made again, so it has to be valid even if the clock is ahead now.
    params.not_before = OffsetDateTime::UNIX_EPOCH;
    // A browser tells the roots of several swarms apart by their names.
    let name = format!("wsw internal authority {:08x}", rand::random::<u32>());
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate()?;
    Ok((params.self_signed(&key)?.pem() + &key.serialize_pem()).into_bytes())
}

fn params(names: Vec<String>, lifetime: Duration) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params.not_before = OffsetDateTime::now_utc() - BACKDATING;
    params.not_after = params.not_before + lifetime;
    Ok(params)
}

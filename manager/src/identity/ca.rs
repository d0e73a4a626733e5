//! Certificate authority: the cluster's root certificate and the certificates of its nodes.
//!
//! Owns: the content of certificates, the same as SwarmKit's: CN node id, OU role, O cluster id;
//! ECDSA P-256.
//! Invariant: no certificate outlives its root.
//! Never: grants rights (the role in the state does).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, DnValue, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKey, PublicKeyData,
};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use sha2::{Digest, Sha256};
use time::{Duration, OffsetDateTime};
use wsw_api::id::{ClusterId, NodeId};
use wsw_api::object::Cluster;
use wsw_api::spec::NodeRole;
use wsw_api::time::Time;
use wsw_api::trust::BACKDATE_SECONDS;
use wsw_net::Peer;
use x509_parser::der_parser::asn1_rs::Tag;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Validity of a root certificate, the same as SwarmKit's: 20 years.
const ROOT_TTL: Duration = Duration::days(20 * 365);
/// Default validity of a node's certificate, the same as SwarmKit's: 90 days.
pub const NODE_TTL: Duration = Duration::days(90);
/// Backdating of new certificates. A node whose clock is behind by less accepts them.
const BACKDATE_PERIOD: Duration = Duration::seconds(BACKDATE_SECONDS as i64);
/// Part of the backdating that cluster time may use up.
const CLOCK_AHEAD_WINDOW: Duration = Duration::minutes(10);
const ROOT_NAME: &str = "swarm-ca";
/// Role names in certificates.
const MANAGER: &str = "swarm-manager";
const WORKER: &str = "swarm-worker";

/// Failure to create or read a certificate.
#[derive(Debug, thiserror::Error)]
#[error("certificate authority")]
pub struct Error(#[from] pub rcgen::Error);

/// Root certificate with its private key.
pub struct Root {
    certificate: String,
    key: KeyPair,
    until: OffsetDateTime,
    /// Cross-signed certificate that is sent along with the issued ones during and after a
    /// rotation.
    cross: Option<Cross>,
}

struct Cross {
    certificate: String,
    until: OffsetDateTime,
    /// Nodes may still trust only the old root: no issued certificate may outlast this one.
    needed: bool,
}

/// New certificate and key of a node, as PEM.
pub struct IssuedCertificate {
    pub certificate: String,
    pub key: String,
}

impl Root {
    /// Creates a new root.
    pub fn generate() -> Result<Self, Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let params = root_params(OffsetDateTime::now_utc())?;
        Ok(Self {
            certificate: params.self_signed(&key)?.pem(),
            until: params.not_after,
            key,
            cross: None,
        })
    }

    /// Loads a root from its certificate and key.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Self, Error> {
        let until = until(certificate)?;
        Ok(Self {
            certificate: certificate.to_owned(),
            key: KeyPair::from_pem(key)?,
            until,
            cross: None,
        })
    }

    /// Returns the root that issues certificates now: during a rotation the new one.
    pub fn of(cluster: &Cluster) -> Result<Self, Error> {
        let (certificate, key, cross, needed) = match &cluster.rotation {
            Some(new) => (&new.root_ca, &new.root_key, Some(&new.cross_signed), true),
            None => (
                &cluster.root_ca,
                &cluster.root_key,
                cluster.cross_signed.as_ref(),
                false,
            ),
        };
        let cross = cross
            .map(|certificate| {
                Ok::<_, Error>(Cross {
                    certificate: certificate.clone(),
                    until: until(certificate)?,
                    needed,
                })
            })
            .transpose()?;
        Ok(Self {
            cross,
            ..Self::from_pem(certificate, key)?
        })
    }

    /// PEM of the certificate.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// PEM of the private key.
    pub fn key(&self) -> String {
        self.key.serialize_pem()
    }

    /// End of its validity.
    pub fn until(&self) -> OffsetDateTime {
        self.until
    }

    /// Public key as it is encoded in certificates.
    pub fn public_key(&self) -> Vec<u8> {
        self.key.subject_public_key_info()
    }

    /// Returns subject and key, which nodes report as the issuer of their certificate.
    pub fn issuer(&self) -> Result<wsw_api::trust::Issuer, Error> {
        let der = der(&self.certificate)?;
        let parsed = parsed(&der)?;
        Ok(wsw_api::trust::Issuer {
            subject: STANDARD.encode(parsed.subject().as_raw()),
            public_key: STANDARD.encode(parsed.public_key().raw),
        })
    }

    /// Signs another root's subject and key. Nodes that trust this root then accept the other one's
    /// certificates.
    pub fn cross_sign(&self, other: &Self) -> Result<String, Error> {
        let mut params = root_params(OffsetDateTime::now_utc())?;
        let der = der(&other.certificate)?;
        params.distinguished_name = name(&parsed(&der)?)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.use_authority_key_identifier_extension = true;
        params.not_after = self.until.min(other.until);
        Ok(params
            .signed_by(
                &other.key,
                &Issuer::from_ca_cert_pem(&self.certificate, &self.key)?,
            )?
            .pem())
    }

    /// Adds the cross-signed certificate by the previous root.
    pub fn crossed(self, certificate: &str) -> Result<Self, Error> {
        Ok(Self {
            cross: Some(Cross {
                certificate: certificate.to_owned(),
                until: until(certificate)?,
                needed: true,
            }),
            ..self
        })
    }

    /// Issues a manager's certificate with a new key.
    pub fn issue(
        &self,
        node: NodeId,
        cluster: ClusterId,
        life: Duration,
    ) -> Result<IssuedCertificate, Error> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = self.certify(
            &key,
            node,
            cluster,
            NodeRole::Manager,
            (OffsetDateTime::now_utc(), OffsetDateTime::UNIX_EPOCH, life),
        )?;
        Ok(IssuedCertificate {
            certificate,
            key: key.serialize_pem(),
        })
    }

    /// Issues a certificate chain for the key of a request. It records the wall clock's time or the
    /// cluster time, whichever is later: `admission` compares that with the time of a state.
    /// The last parameter is wall clock, cluster time and validity.
    pub fn sign(
        &self,
        request: &Request,
        node: NodeId,
        cluster: ClusterId,
        role: NodeRole,
        (wall, time, life): (Time, Time, Duration),
    ) -> Result<String, Error> {
        let date = |time: Time| {
            OffsetDateTime::from_unix_timestamp_nanos(time.0.into())
                .unwrap_or(OffsetDateTime::UNIX_EPOCH)
        };
        self.certify(
            &request.0,
            node,
            cluster,
            role,
            (date(wall), date(time), life),
        )
    }

    fn certify(
        &self,
        key: &impl PublicKeyData,
        node: NodeId,
        cluster: ClusterId,
        role: NodeRole,
        (now, time, life): (OffsetDateTime, OffsetDateTime, Duration),
    ) -> Result<String, Error> {
        let role = match role {
            NodeRole::Manager => MANAGER,
            NodeRole::Worker => WORKER,
        };
        let mut params = CertificateParams::new([node.to_string(), role.to_owned()])?;
        params.distinguished_name = DistinguishedName::new();
        params
            .distinguished_name
            .push(DnType::OrganizationName, cluster.to_string());
        params
            .distinguished_name
            .push(DnType::OrganizationalUnitName, role);
        params
            .distinguished_name
            .push(DnType::CommonName, node.to_string());
        params.not_before = now.max(time) - BACKDATE_PERIOD;
        // Cluster time stays ahead once a leader's clock has been. The certificate must be valid now.
        if time > now + CLOCK_AHEAD_WINDOW {
            params.not_before = now - BACKDATE_PERIOD;
            let attribute = DnType::CustomDnType(Peer::ISSUED.to_vec());
            params
                .distinguished_name
                .push(attribute, time.unix_timestamp().to_string());
        }
        params.not_after = (now + life.min(ROOT_TTL)).min(self.until);
        let cross = self
            .cross
            .as_ref()
            .filter(|cross| cross.needed || cross.until >= params.not_after);
        params.not_after =
            cross.map_or(params.not_after, |cross| cross.until.min(params.not_after));
        params.key_usages = vec![
            KeyUsagePurpose::DigitalSignature,
            KeyUsagePurpose::KeyEncipherment,
        ];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        let mut chain = params
            .signed_by(
                key,
                &Issuer::from_ca_cert_pem(&self.certificate, &self.key)?,
            )?
            .pem();
        chain.extend(cross.map(|cross| cross.certificate.as_str()));
        Ok(chain)
    }
}

/// Verified certificate signing request. Its signature proves that the sender has the key;
/// everything else in it is ignored.
pub struct Request(PublicKey);

impl Request {
    /// Parses and verifies a request.
    pub fn read(pem: &str) -> Result<Self, Error> {
        let key = CertificateSigningRequestParams::from_pem(pem)?.public_key;
        // Only this type is created by our nodes. Other algorithms must not reach the handshakes of
        // peers.
        if key.algorithm() != &PKCS_ECDSA_P256_SHA256 {
            Err(Error(rcgen::Error::UnsupportedSignatureAlgorithm))
        } else {
            Ok(Self(key))
        }
    }

    /// Derives the node id from the key: a repeated request, after a lost answer, names the same
    /// node.
    pub fn node(&self) -> NodeId {
        let digest: [u8; 32] = Sha256::digest(self.0.der_bytes()).into();
        NodeId::from_bytes(digest.first_chunk().copied().unwrap_or_default())
    }
}

/// Creates a new key and its signing request, both as PEM.
pub fn request() -> Result<(String, String), Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    Ok((
        CertificateParams::default()
            .serialize_request(&key)?
            .pem()?,
        key.serialize_pem(),
    ))
}

/// Creates a signing request for an existing key.
pub fn request_again(key: &str) -> Result<String, Error> {
    Ok(CertificateParams::default()
        .serialize_request(&KeyPair::from_pem(key)?)?
        .pem()?)
}

fn root_params(now: OffsetDateTime) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(Vec::<String>::new())?;
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, ROOT_NAME);
    // One intermediate certificate is allowed: the next root, cross-signed, during a rotation.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.not_before = now - BACKDATE_PERIOD;
    params.not_after = now + ROOT_TTL;
    Ok(params)
}

/// Decodes the first certificate of a PEM text.
pub fn der(pem: &str) -> Result<CertificateDer<'static>, Error> {
    CertificateDer::from_pem_slice(pem.as_bytes())
        .map_err(|_| Error(rcgen::Error::CouldNotParseCertificate))
}

/// Parses a certificate.
pub fn parsed<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    let (rest, parsed) = X509Certificate::from_der(der)
        .map_err(|_| Error(rcgen::Error::CouldNotParseCertificate))?;
    if rest.is_empty() {
        Ok(parsed)
    } else {
        Err(Error(rcgen::Error::CouldNotParseCertificate))
    }
}

fn until(pem: &str) -> Result<OffsetDateTime, Error> {
    let der = der(pem)?;
    Ok(parsed(&der)?.validity().not_after.to_datetime())
}

/// Copies a certificate's subject so that it is encoded identically again.
pub fn name(certificate: &X509Certificate<'_>) -> Result<DistinguishedName, Error> {
    let wrong = || Error(rcgen::Error::CouldNotParseCertificate);
    let mut name = DistinguishedName::new();
    for part in certificate.subject().iter() {
        let mut attributes = part.iter();
        let (Some(attribute), None) = (attributes.next(), attributes.next()) else {
            return Err(wrong());
        };
        let kind: Vec<u64> = attribute.attr_type().iter().ok_or_else(wrong)?.collect();
        let text = std::str::from_utf8(attribute.attr_value().data).map_err(|_| wrong())?;
        let value = match attribute.attr_value().header.tag() {
            Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
            Tag::PrintableString => DnValue::PrintableString(text.try_into()?),
            Tag::Ia5String => DnValue::Ia5String(text.try_into()?),
            _ => return Err(wrong()),
        };
        name.push(DnType::from_oid(&kind), value);
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_loaded_from_pem_issues_certificates() {
        let made = Root::generate().unwrap();
        let read = Root::from_pem(made.certificate(), &made.key()).unwrap();
        assert_eq!(read.certificate(), made.certificate());
        for root in [made, read] {
            let issued = root
                .issue(
                    NodeId::from_bytes([1; 16]),
                    ClusterId::from_bytes([2; 16]),
                    NODE_TTL,
                )
                .unwrap();
            assert!(
                issued
                    .certificate
                    .starts_with("-----BEGIN CERTIFICATE-----")
            );
            assert!(issued.key.contains("PRIVATE KEY"));
        }
        assert!(Root::from_pem("", "not a key").is_err());
    }

    #[test]
    fn only_valid_signing_requests_are_accepted() {
        let root = Root::generate().unwrap();
        let (csr, _) = request().unwrap();
        let read = Request::read(&csr).unwrap();
        assert_eq!(read.node(), Request::read(&csr).unwrap().node());
        assert_ne!(
            read.node(),
            Request::read(&request().unwrap().0).unwrap().node()
        );
        let certificate = root
            .sign(
                &read,
                read.node(),
                ClusterId::from_bytes([2; 16]),
                NodeRole::Worker,
                (crate::leader::clock::wall(), Time(0), NODE_TTL),
            )
            .unwrap();
        assert!(certificate.starts_with("-----BEGIN CERTIFICATE-----"));
        // The last characters belong to the signature.
        let corrupted = csr.replace("=\n-----END", "A\n-----END");
        for wrong in [
            "",
            "-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----\n",
            &corrupted[..corrupted.len() / 2],
        ] {
            assert!(Request::read(wrong).is_err());
        }
        let other = CertificateParams::default()
            .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap())
            .unwrap();
        assert!(Request::read(&other.pem().unwrap()).is_err());
    }
}

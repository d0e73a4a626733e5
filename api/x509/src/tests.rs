//! Certificates that are marked as a CA. `tests/it/openssl_certificates.rs` has those of version 1,
//! which rcgen cannot write.

use super::*;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use rustls::CertificateError;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConnection, Connection, ServerConfig, ServerConnection};

const NAME: &str = "reg.example";
type Change = fn(&mut CertificateParams);
type Made = (CertificateDer<'static>, Issuer<'static, KeyPair>);

fn make(issuer: Option<&Made>, change: Change) -> Made {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new([NAME.to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    let made = match issuer {
        Some((_, issuer)) => params.signed_by(&key, issuer),
        None => params.self_signed(&key),
    };
    (made.unwrap().der().clone(), Issuer::new(params, key))
}

fn trusting(root: &Made) -> Verifier {
    let mut verifier = Verifier::default();
    verifier.trust(root.0.clone()).unwrap();
    verifier
}

/// Whether the certificate is accepted of a server, and of a client.
fn accepted(root: &Made, peer: &[u8]) -> [bool; 2] {
    let (verifier, now, name) = (trusting(root), UnixTime::now(), NAME.try_into().unwrap());
    let peer = CertificateDer::from(peer);
    [
        verifier
            .verify_server_cert(&peer, &[], &name, &[], now)
            .is_ok(),
        verifier.verify_client_cert(&peer, &[], now).is_ok(),
    ]
}

#[test]
fn checks_time_name_and_purpose() {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    let cases: [(Change, [bool; 2]); 7] = [
        (|_| {}, [true, true]),
        (
            |it| it.not_after = date_time_ymd(2000, 1, 1),
            [false, false],
        ),
        (
            |it| it.not_before = date_time_ymd(3000, 1, 1),
            [false, false],
        ),
        (|it| it.subject_alt_names.clear(), [false, true]),
        (
            |it| it.extended_key_usages = vec![ServerAuth],
            [true, false],
        ),
        (
            |it| it.extended_key_usages = vec![ClientAuth],
            [false, true],
        ),
        (
            |it| it.custom_extensions = vec![rcgen::CustomExtension::new_acme_identifier(&[0; 32])],
            [false, false],
        ),
    ];
    let root = make(None, |_| {});
    for (index, (change, expected)) in cases.into_iter().enumerate() {
        let (alone, issued) = (make(None, change), make(Some(&root), change));
        assert_eq!(accepted(&alone, &alone.0), expected, "{index}");
        assert_eq!(accepted(&root, &issued.0), expected, "{index}");
        // The same subject with another key.
        assert_eq!(accepted(&root, &alone.0), [false, false], "{index}");
    }
}

#[test]
fn the_issuer_must_be_allowed_to_sign() {
    let cases: [Change; 4] = [
        |it| it.is_ca = IsCa::ExplicitNoCa,
        |it| it.not_after = date_time_ymd(2000, 1, 1),
        |it| it.key_usages = vec![rcgen::KeyUsagePurpose::DigitalSignature],
        |it| {
            it.name_constraints = Some(rcgen::NameConstraints {
                permitted_subtrees: Vec::new(),
                excluded_subtrees: vec![rcgen::GeneralSubtree::DnsName(NAME.into())],
            });
        },
    ];
    for (index, change) in cases.into_iter().enumerate() {
        let root = make(None, change);
        let peer = make(Some(&root), |_| {});
        assert_eq!(accepted(&root, &peer.0), [false, false], "{index}");
    }
}

#[test]
fn corrupted_certificates_are_refused() {
    let root = make(None, |_| {});
    let peer = make(Some(&root), |_| {}).0;
    // The signed part follows the header of the outer sequence.
    let signed = parse(&peer).unwrap().tbs_certificate.as_ref().len();
    for at in 4..4 + signed {
        let mut bytes = peer.to_vec();
        bytes[at] ^= 1 << (at % 8);
        assert_eq!(accepted(&root, &bytes), [false, false], "{at}");
        assert_eq!(accepted(&root, &peer[..at]), [false, false], "{at}");
    }
}

fn handshake(client: ClientConfig, server: ServerConfig) -> Result<(), Error> {
    let name = NAME.try_into().unwrap();
    let mut from = Connection::from(ClientConnection::new(client.into(), name)?);
    let mut to = Connection::from(ServerConnection::new(server.into())?);
    while from.wants_write() {
        let mut bytes = Vec::new();
        from.write_tls(&mut bytes).unwrap();
        to.read_tls(&mut bytes.as_slice()).unwrap();
        to.process_new_packets()?;
        std::mem::swap(&mut from, &mut to);
    }
    assert!(!from.is_handshaking() && !to.is_handshaking());
    Ok(())
}

#[test]
fn peers_need_the_private_key() {
    let (made, other) = (make(None, |_| {}), make(None, |_| {}));
    let key = |of: &Made| PrivateKeyDer::try_from(of.1.key().serialize_der()).unwrap();
    let chain = || vec![made.0.clone()];
    assert!(identity(chain(), key(&other)).is_err());
    let right = identity(chain(), key(&made)).unwrap();
    let signer = ring::sign::any_supported_type(&key(&other)).unwrap();
    let wrong: Identity = Arc::new(CertifiedKey::new(chain(), signer).into());
    for version in rustls::ALL_VERSIONS {
        let connect = |of_client: &Identity, of_server: &Identity| {
            let server = ServerConfig::builder_with_provider(ring::default_provider().into())
                .with_protocol_versions(&[version])?
                .with_client_cert_verifier(Arc::new(trusting(&made)))
                .with_cert_resolver(of_server.clone());
            handshake(client(trusting(&made), Some(of_client.clone()))?, server)
        };
        let refused = Err(CertificateError::BadSignature.into());
        assert_eq!(connect(&right, &right), Ok(()));
        assert_eq!(connect(&wrong, &right), refused);
        assert_eq!(connect(&right, &wrong), refused);
    }
}

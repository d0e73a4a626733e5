//! TLS of the Engine API, from the files that dockerd's flags name.
//!
//! Owns: finding and reading the certificates; errors name the flag and the file.

use anyhow::{Context, Result, bail};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use wsw_settings::Args;

/// Reads the daemon's certificate, and the authority of its clients if they need one.
pub(super) fn acceptor(args: &Args, verifies: bool) -> Result<TlsAcceptor> {
    let certificate = file("--tlscert", args.tlscert.as_ref(), "cert.pem")?;
    let key = file("--tlskey", args.tlskey.as_ref(), "key.pem")?;
    let chain = certificates("--tlscert", &certificate)?;
    let private = PrivateKeyDer::from_pem_slice(&read("--tlskey", &key)?)
        .with_context(|| format!("--tlskey {}: no private key", key.display()))?;
    let provider = Arc::new(ring::default_provider());
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = if verifies {
        let authority = file("--tlscacert", args.tlscacert.as_ref(), "ca.pem")?;
        let mut verifier = wsw_x509::Verifier::default();
        for root in certificates("--tlscacert", &authority)? {
            verifier
                .trust(root)
                .with_context(|| format!("--tlscacert {}", authority.display()))?;
        }
        builder.with_client_cert_verifier(Arc::new(verifier))
    } else {
        builder.with_no_client_auth()
    };
    let identity = wsw_x509::identity(chain, private).with_context(|| {
        format!(
            "--tlscert {} does not belong to --tlskey {}",
            certificate.display(),
            key.display()
        )
    })?;
    let mut config = builder.with_cert_resolver(identity);
    // Hijacked streams need it.
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Returns the file of a flag, or docker's own name for it in its directory.
fn file(flag: &str, given: Option<&PathBuf>, name: &str) -> Result<PathBuf> {
    if let Some(path) = given {
        return Ok(path.clone());
    }
    let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let directory = variable("DOCKER_CERT_PATH")
        .map(PathBuf::from)
        .or_else(|| Some(PathBuf::from(variable("HOME")?).join(".docker")));
    directory
        .map(|directory| directory.join(name))
        .with_context(|| format!("{flag}: TLS needs this file"))
}

fn read(flag: &str, path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("{flag} {}: cannot be read", path.display()))
}

fn certificates(flag: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let text = read(flag, path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let found = found.with_context(|| format!("{flag} {}", path.display()))?;
    if found.is_empty() {
        bail!("{flag} {}: it contains no certificate", path.display());
    }
    Ok(found)
}

//! Certificates of single registries in docker's `certs.d`. A directory `<host[:port]>` contains
//! authorities (`*.crt`), trusted for that registry in addition to those of the system, and client
//! certificates (`*.cert`, `*.key`).
//!
//! Owns: reading them. They are read for each session, so a change needs no restart.
//! Invariant: a certificate is used only for the registry whose directory it is in.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;
use wsw_x509::{Identity, Verifier};

/// Size of one file. A bundle of all authorities of a system has a quarter of it.
const MAX_FILE: u64 = 1 << 20;
/// Files of one registry.
const MAX_FILES: usize = 64;

/// Certificates of one registry.
#[derive(Clone, Default)]
pub(crate) struct Certs {
    pub authorities: Vec<CertificateDer<'static>>,
    pub identity: Option<Identity>,
}

impl Certs {
    pub(crate) fn is_empty(&self) -> bool {
        self.authorities.is_empty() && self.identity.is_none()
    }

    /// Returns the TLS configuration with these certificates and the CAs of the system.
    pub(crate) fn tls(self) -> Result<rustls::ClientConfig> {
        let system = rustls_native_certs::load_native_certs().certs;
        if system.is_empty() && self.authorities.is_empty() {
            return Err(Error::Temporary("cannot speak TLS: the system trusts no CA; is the package ca-certificates installed?".into()));
        }
        let mut verifier = Verifier::default();
        for certificate in system {
            // One unusable CA of the system must not block the others.
            let _ = verifier.trust(certificate);
        }
        let unusable = |error| {
            Error::Invalid(format!(
                "an authority of the registry cannot be used: {error}"
            ))
        };
        for certificate in self.authorities {
            verifier.trust(certificate).map_err(unusable)?;
        }
        let mut config = wsw_x509::client(verifier, self.identity).map_err(unusable)?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }

    /// Reads the directory of a registry (`host[:port]`). Most registries have none.
    pub(crate) fn read(directory: &Path, registry: &str) -> Result<Self> {
        let directory = directory.join(registry);
        let wrong = |path: &Path, why: &dyn std::fmt::Display| {
            Error::Invalid(format!(
                "certificates of registry {registry}: {}: {why}",
                path.display()
            ))
        };
        let entries = match std::fs::read_dir(&directory) {
            // A node without root privileges may not be allowed to read the system's directory.
            Err(error)
                if matches!(
                    error.kind(),
                    std::io::ErrorKind::NotFound | std::io::ErrorKind::PermissionDenied
                ) =>
            {
                return Ok(Self::default());
            }
            other => other.map_err(|error| wrong(&directory, &error))?,
        };
        let names = entries
            .flatten()
            .take(MAX_FILES + 1)
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect::<BTreeSet<_>>();
        if names.len() > MAX_FILES {
            return Err(wrong(&directory, &format!("more than {MAX_FILES} files")));
        }
        let read =
            |path: &Path| files::read_bounded(path, MAX_FILE).map_err(|error| wrong(path, &error));
        let mut certs = Self::default();
        for name in &names {
            let path = directory.join(name);
            if name.ends_with(".crt") {
                let found = CertificateDer::pem_slice_iter(&read(&path)?)
                    .collect::<std::result::Result<Vec<_>, _>>();
                let found = found.map_err(|error| wrong(&path, &error))?;
                if found.is_empty() {
                    return Err(wrong(&path, &"it holds no certificate in PEM"));
                }
                certs.authorities.extend(found);
            } else if let Some(stem) = name.strip_suffix(".cert") {
                let key = format!("{stem}.key");
                if !names.contains(&key) {
                    let text = format!(
                        "missing key {key} for client certificate {name}. CA certificates must use the extension .crt"
                    );
                    return Err(Error::Invalid(text));
                }
                certs.identity = Some(
                    identity(&read(&path)?, &read(&directory.join(&key))?)
                        .map_err(|why| wrong(&path, &why))?,
                );
            } else if let Some(stem) = name.strip_suffix(".key")
                && !names.contains(&format!("{stem}.cert"))
            {
                return Err(Error::Invalid(format!(
                    "missing client certificate {stem}.cert for key {name}"
                )));
            }
        }
        Ok(certs)
    }
}

/// Takes certificates and keys from either file, because releases up to 0.2.0 did.
fn identity(certificate: &[u8], key: &[u8]) -> Result<Identity, Box<dyn std::error::Error>> {
    let both = [certificate, b"\n", key].concat();
    let mut chain: Vec<_> = CertificateDer::pem_slice_iter(&both).collect::<Result<_, _>>()?;
    let mut seen = std::collections::HashSet::new();
    chain.retain(|it| seen.insert(it.to_vec()));
    let mut failure = "its key file holds no private key in PEM".into();
    for key in PrivateKeyDer::pem_slice_iter(&both) {
        match wsw_x509::identity(chain.clone(), key?) {
            Ok(identity) => return Ok(identity),
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}

/// Rules for connections to registries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Trust {
    pub insecure: super::Insecure,
    pub mirrors: super::Mirrors,
    /// Docker's `certs.d`; empty for none.
    pub certs: PathBuf,
    pub transfers: super::Transfers,
}

impl Trust {
    /// Returns the certificates of a registry. None are needed for an insecure one.
    pub(crate) async fn certs(&self, registry: &str, insecure: bool) -> Result<Certs> {
        if insecure || self.certs.as_os_str().is_empty() {
            return Ok(Certs::default());
        }
        let (directory, registry) = (self.certs.clone(), registry.to_owned());
        files::blocking(move || Certs::read(&directory, &registry)).await?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_certificate_and_its_key_in_either_file() {
        let [(certificate, key), (_, other_key)] = ["own", "other"].map(|name| {
            let pair = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
            (pair.cert.pem(), pair.signing_key.serialize_pem())
        });
        let reads =
            |first: &str, second: &str| identity(first.as_bytes(), second.as_bytes()).is_ok();
        assert!(reads(certificate.trim(), &key) && reads(&key, &certificate));
        assert!(reads(&format!("{certificate}{key}"), ""));
        assert!(reads(&certificate, &format!("{other_key}{key}")));
        assert!(reads(&certificate, &format!("{key}{other_key}")));
        assert!(!reads(&certificate, &other_key) && !reads(&certificate, ""));
    }

    #[test]
    fn reports_incomplete_certificate_pairs() {
        let dir = tempfile::tempdir().unwrap();
        let host = dir.path().join("reg.example:5000");
        std::fs::create_dir(&host).unwrap();
        let read = || {
            Certs::read(dir.path(), "reg.example:5000")
                .map(|_| ())
                .map_err(|error| error.to_string())
        };
        assert!(Certs::read(dir.path(), "other.example").unwrap().is_empty());
        assert_eq!(read(), Ok(()));
        std::fs::write(host.join("me.cert"), "x").unwrap();
        assert_eq!(
            read().unwrap_err(),
            "missing key me.key for client certificate me.cert. CA certificates must use the extension .crt"
        );
        std::fs::rename(host.join("me.cert"), host.join("me.key")).unwrap();
        assert_eq!(
            read().unwrap_err(),
            "missing client certificate me.cert for key me.key"
        );
        std::fs::remove_file(host.join("me.key")).unwrap();
        std::fs::write(host.join("ca.crt"), "no certificate").unwrap();
        assert!(
            read()
                .unwrap_err()
                .contains("ca.crt: it holds no certificate"),
            "{:?}",
            read()
        );
    }
}

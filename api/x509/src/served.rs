//! Certificate of a server with its key, from one PEM text.
//!
//! Never: puts a part of the text into an error.

use crate::{certificate::parse, certified_key};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use rustls::{Error, sign::CertifiedKey};
use x509_parser::extensions::GeneralName;

const NO_CERTIFICATE: &str = "it has no certificate in PEM format";

#[derive(Debug)]
pub struct Served {
    pub key: CertifiedKey,
    /// DNS names in lower case.
    pub names: Vec<String>,
    /// In Unix time.
    pub not_before: u64,
    pub not_after: u64,
}

impl Served {
    /// Returns the names, and the beginning and end of the validity, of what [`Self::read`] accepts.
    pub fn describe(pem: &[u8]) -> Option<(Vec<String>, u64, u64)> {
        let read = Self::read(pem).ok()?;
        Some((read.names, read.not_before, read.not_after))
    }

    /// Reads a chain and a key in any order, or says what is wrong.
    pub fn read(pem: &[u8]) -> Result<Self, &'static str> {
        // Files that were concatenated may each have a byte order mark, and lack their last newline.
        let text = String::from_utf8_lossy(pem).replace("-----BEGIN", "\n-----BEGIN");
        let text = text.replace('\u{feff}', "");
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
        let chain = chain.map_err(|_| NO_CERTIFICATE)?;
        let first = chain.first().ok_or(NO_CERTIFICATE)?.clone();
        let leaf = parse(&first).map_err(|_| NO_CERTIFICATE)?;
        let key = PrivateKeyDer::from_pem_slice(text.as_bytes())
            .map_err(|_| "it has no private key in PEM format without a password")?;
        let key = certified_key(chain, key).map_err(|error| match error {
            Error::InconsistentKeys(_) => "its key does not belong to its first certificate",
            _ => "its key is not RSA of 2048 to 4096 bits, ECDSA P-256 or P-384, or Ed25519",
        })?;
        let names = leaf.subject_alternative_name().ok().flatten();
        let names = names.iter().flat_map(|all| &all.value.general_names);
        let names = names.filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            _ => None,
        });
        let validity = leaf.validity();
        Ok(Self {
            key,
            names: names.collect(),
            not_before: validity.not_before.timestamp().try_into().unwrap_or(0),
            not_after: validity.not_after.timestamp().try_into().unwrap_or(0),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_concatenated_files_and_names_what_is_missing() {
        let make = || rcgen::generate_simple_self_signed(["Shop.example.com".into()]).unwrap();
        let (own, other) = (make(), make());
        let (certificate, key) = (own.cert.pem(), own.signing_key.serialize_pem());
        let saved = format!("\u{feff}{}\u{feff}{certificate}", key.trim()).replace('\n', "\r\n");
        let served = Served::read(saved.as_bytes()).unwrap();
        assert_eq!(served.names, ["shop.example.com"]);
        for (text, wanted) in [
            (other.cert.pem() + &key, "does not belong"),
            (certificate, "no private key"),
            (key, "no certificate"),
        ] {
            assert!(Served::read(text.as_bytes()).unwrap_err().contains(wanted));
        }
    }
}

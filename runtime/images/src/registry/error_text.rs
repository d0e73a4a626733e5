//! Error texts of failed connections, as docker's daemon prints them (Go's `net/http` and
//! `crypto/x509`), so that a web search for them finds answers.
//!
//! Invariant: no text contains an address; the caller adds it without its query.

use rustls::CertificateError as Wrong;
use std::error::Error as StdError;

/// Returns the text of the innermost error.
pub(crate) fn chain(error: &reqwest::Error) -> String {
    if let Some(text) = certificate(error) {
        return text;
    }
    if error.is_timeout() {
        return if error.is_connect() {
            "cannot connect in time".into()
        } else {
            "no data came for too long".into()
        };
    }
    let mut inner: &dyn StdError = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    let text = inner.to_string();
    // Without a source, the library's own text contains the whole address.
    if std::ptr::addr_eq(inner, error) {
        "the request failed".into()
    } else {
        text
    }
}

/// Returns the reason if a TLS connection is impossible, for example an invalid certificate. A
/// retry does not help then.
pub(crate) fn certificate(error: &reqwest::Error) -> Option<String> {
    let mut next: Option<&(dyn StdError + 'static)> = Some(error);
    while let Some(error) = next {
        // `source()` of an I/O error skips the error that it wraps.
        let wrapped = error
            .downcast_ref::<std::io::Error>()
            .and_then(|error| error.get_ref());
        let found = wrapped
            .and_then(|error| error.downcast_ref())
            .or_else(|| error.downcast_ref());
        match found {
            Some(rustls::Error::InvalidCertificate(wrong)) => {
                return Some(format!(
                    "tls: failed to verify certificate: x509: {}",
                    certificate_error_text(wrong)
                ));
            }
            Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => {
                return Some("http: server gave HTTP response to HTTPS client".into());
            }
            _ => {}
        }
        next = error.source();
    }
    None
}

fn certificate_error_text(wrong: &Wrong) -> String {
    match wrong {
        Wrong::UnknownIssuer => "certificate signed by unknown authority".into(),
        Wrong::Expired
        | Wrong::ExpiredContext { .. }
        | Wrong::NotValidYet
        | Wrong::NotValidYetContext { .. } => "certificate has expired or is not yet valid".into(),
        Wrong::NotValidForNameContext {
            expected,
            presented,
        } => {
            let presented = presented
                .iter()
                .map(|name| name.split('"').nth(1).unwrap_or(name))
                .collect::<Vec<_>>()
                .join(", ");
            match presented.as_str() {
                "" => format!(
                    "certificate is not valid for any names, but wanted to match {}",
                    expected.to_str()
                ),
                names => format!(
                    "certificate is valid for {names}, not {}",
                    expected.to_str()
                ),
            }
        }
        Wrong::Revoked => "certificate is revoked".into(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_errors_have_docker_s_text() {
        assert_eq!(
            certificate_error_text(&Wrong::UnknownIssuer),
            "certificate signed by unknown authority"
        );
        let expected = rustls::pki_types::ServerName::try_from("reg.example").unwrap();
        let wrong = Wrong::NotValidForNameContext {
            expected,
            presented: vec!["DnsName(\"other.example\")".into()],
        };
        assert_eq!(
            certificate_error_text(&wrong),
            "certificate is valid for other.example, not reg.example"
        );
    }
}

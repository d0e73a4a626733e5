//! Messages by SMTP.
//!
//! Invariant: password and message leave this machine with TLS only.

use crate::refusals::{no_connection, refusal};
use lettre::message::header::ContentType;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::transport::smtp::{self, SUBMISSION_PORT, SUBMISSIONS_PORT};
use lettre::{AsyncSmtpTransport, AsyncTransport, Tokio1Executor};
use reqwest::Url;
use std::net::IpAddr;
use wsw_api::alert::Address;
use wsw_api::alert::settings::Receiver;
use wsw_planner::alerts::{Message, Refusal};

fn letter(receiver: &Receiver, message: &Message) -> Option<lettre::Message> {
    let mut letter = lettre::Message::builder()
        .from(receiver.from.parse().ok()?)
        .subject(message.title())
        .message_id(Some(format!("<{}@wsw.invalid>", message.id())))
        .header(ContentType::TEXT_PLAIN);
    for to in &receiver.to {
        letter = letter.to(to.parse().ok()?);
    }
    letter.body(message.text()).ok()
}

fn parameters(host: String, ca: &str) -> Result<TlsParameters, smtp::Error> {
    let mut parameters = TlsParameters::builder(host);
    if !ca.is_empty() {
        parameters = parameters.add_root_certificate(Certificate::from_pem(ca.as_bytes())?);
    }
    parameters.build_rustls()
}

/// Returns the server's status.
pub async fn send(
    address: &Address,
    ca: &str,
    receiver: &Receiver,
    message: &Message,
) -> Result<String, Refusal> {
    let letter =
        letter(receiver, message).ok_or_else(|| refusal("from or to is no valid address"))?;
    let url = Url::parse(&address.url).map_err(|_| refusal("its secret has no valid URL"))?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
    let (name, ca) = (host.to_owned(), ca.to_owned());
    let tls = tokio::task::spawn_blocking(move || parameters(name, &ca)).await;
    let tls =
        (tls.ok().and_then(Result::ok)).ok_or_else(|| refusal("the setting ca cannot be read"))?;
    let (tls, port) = match url.scheme() {
        "smtps" => (Tls::Wrapper(tls), SUBMISSIONS_PORT),
        _ if is_local => (Tls::None, SUBMISSION_PORT),
        _ => (Tls::Required(tls), SUBMISSION_PORT),
    };
    let mut server = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host)
        .port(url.port().unwrap_or(port))
        .tls(tls);
    if let Some(password) = url.password() {
        let decoded = |text| {
            percent_encoding::percent_decode_str(text)
                .decode_utf8_lossy()
                .into()
        };
        server = server.credentials(Credentials::new(decoded(url.username()), decoded(password)));
    }
    match server.build::<Tokio1Executor>().send(letter).await {
        Ok(response) => Ok(response.code().to_string()),
        Err(error) => Err(match error.status() {
            Some(code) => refusal(format!("it answers {code}")),
            None if error.is_client() => refusal("it offers no TLS, or no known kind of login"),
            None => no_connection(&error),
        }),
    }
}

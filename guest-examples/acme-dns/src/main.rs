//! A job for the gateway's setting `acme-dns`, and a model for the HTTP API of any DNS provider.
//!
//! It talks to an acme-dns server, to which a CNAME leads the name of the challenge. `API_URL` is the
//! server, and `API_USER` and `API_KEY` are the account. The server keeps the last two values of a name,
//! so there is nothing to remove.

use std::process::ExitCode;
use wasip2::http::outgoing_handler;
use wasip2::http::types::{Fields, Method, OutgoingBody, OutgoingRequest, Scheme};

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn variable(name: &str) -> Result<String, String> {
    let value = std::env::var(name).map_err(|_| format!("the variable {name} is missing"))?;
    Ok(value.trim().to_owned())
}

fn run() -> Result<(), String> {
    if variable("WSW_ACTION")? == "remove" {
        return Ok(());
    }
    let (name, value) = (variable("WSW_NAME")?, variable("WSW_VALUE")?);
    let subdomain = name.split('.').next().unwrap_or_default();
    // Neither a label of DNS nor Base64 has characters that JSON would escape.
    let body = format!(r#"{{"subdomain": "{subdomain}", "txt": "{value}"}}"#);
    let headers = [
        ("x-api-user", variable("API_USER")?),
        ("x-api-key", variable("API_KEY")?),
        ("content-type", "application/json".to_owned()),
        ("content-length", body.len().to_string()),
    ];
    match post(&format!("{}/update", variable("API_URL")?), &headers, &body)? {
        200 => Ok(()),
        status => Err(format!("the server answers with status {status}")),
    }
}

/// Returns the status of the response.
fn post(url: &str, headers: &[(&str, String)], body: &str) -> Result<u16, String> {
    let failed = |error: &dyn std::fmt::Debug| format!("{url}: {error:?}");
    let (scheme, rest) = match url.split_once("://") {
        Some(("https", rest)) => (Scheme::Https, rest),
        Some(("http", rest)) => (Scheme::Http, rest),
        _ => return Err(format!("{url} is no URL")),
    };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let fields = Fields::new();
    for (name, value) in headers {
        fields
            .append(name, value.as_bytes())
            .map_err(|it| failed(&it))?;
    }
    let request = OutgoingRequest::new(fields);
    let outgoing = (request.set_method(&Method::Post))
        .and(request.set_scheme(Some(&scheme)))
        .and(request.set_authority(Some(authority)))
        .and(request.set_path_with_query(Some(path)))
        .and(request.body())
        .map_err(|()| format!("{url} is not valid"))?;
    let pending = outgoing_handler::handle(request, None).map_err(|it| failed(&it))?;
    let stream = outgoing.write().map_err(|it| failed(&it))?;
    // If the connection has failed, the response says why.
    let _ = stream.blocking_write_and_flush(body.as_bytes());
    drop(stream);
    let _ = OutgoingBody::finish(outgoing, None);
    pending.subscribe().block();
    match pending.get() {
        Some(Ok(Ok(response))) => Ok(response.status()),
        Some(Ok(Err(error))) => Err(failed(&error)),
        _ => Err(format!("{url}: no response")),
    }
}

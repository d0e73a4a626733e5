//! `wsw user login`: exchanges an ID token for a certificate, and stores that as a context.
//!
//! Invariant: a token goes only to a manager whose authority has the digest of `--ca`.

use super::{
    certificate::{self, Key},
    device::{self, Http},
};
use crate::{
    Session, args::Matches, context::Context, errors::Error, output, request::part, text_file,
};
use wsw_engine_types::{
    Decode,
    access::{Credentials, LoginClient, LoginOptions, LoginRequest},
};
use wsw_x509::Verifier;

/// Beginning of the description of a context that a later login may replace.
const DESCRIPTION: &str = "wsw user login";

pub async fn run(_: Session, matches: Matches) -> Result<(), Error> {
    let given = &matches.args[0];
    let address = given.strip_prefix("tcp://").unwrap_or(given);
    let parts = address.rsplit_once(':');
    let Some((host, _)) = parts.filter(|it| it.1.parse::<u16>().is_ok() && !it.0.contains('/'))
    else {
        return Err(Error::Plain(format!("{given}: use tcp://HOST:PORT")));
    };
    let digest = matches.text("ca").filter(|it| it.starts_with("sha256:"));
    let digest = digest.ok_or_else(|| {
        Error::plain(
            "--ca: name the digest sha256:… that wsw user whoami shows to an administrator",
        )
    })?;
    let default = host.trim_matches(['[', ']', ':']).replace(':', "-");
    let name = matches.text_or("name", &default);
    Context::check_name(name, Some(DESCRIPTION))?;
    let url = format!("https://{address}/wsw/login");
    let manager = connect(&url, digest).await?;
    let options = LoginOptions::decode(manager.get(&url).await?.accepted()?);
    let token = match matches.text("id-token-file") {
        Some(path) => read_secret("id-token-file", path)?,
        None => {
            let client = choose(&options.clients, matches.text("client-id"))?;
            let flag = "client-secret-file";
            let secret = matches.text(flag).map(|path| read_secret(flag, path));
            device::id_token(
                client,
                matches.text("scope"),
                secret.transpose()?.as_deref(),
            )
            .await?
        }
    };
    let key = Key::new()?;
    let request = LoginRequest {
        token: Some(token),
        user: matches.text("user").map(str::to_owned),
        certificate_request: Some(key.request.clone()),
    };
    let answer = manager.post(&url, "application/json", part(&request).to_string());
    let credentials = Credentials {
        // This address is known to work from here.
        host: format!("tcp://{address}"),
        ..Credentials::decode(answer.await?.accepted()?)
    };
    let who = format!("as {} until {}", credentials.user, credentials.expires_at);
    let context = key.into_context(credentials, format!("{DESCRIPTION} {who}"));
    context.save(name)?;
    output::warn(&format!(
        "Logged in {who}. To use the context: export DOCKER_CONTEXT={name}"
    ));
    output::line(name)
}

/// Returns a client that trusts the authority with this digest only.
async fn connect(url: &str, digest: &str) -> Result<Http, Error> {
    let client = |verifier| Http::new(wsw_x509::client(verifier, None));
    let unverified = client(Verifier::any_server())?.get(url).await?;
    let options = LoginOptions::decode(unverified.accepted()?);
    let (authority, found) = certificate::authority(&options.authority)?;
    if !found.eq_ignore_ascii_case(digest) {
        return Err(Error::plain(
            "--ca: the authority at this address has another digest, so no token was sent",
        ));
    }
    let mut verifier = Verifier::default();
    let trusted = verifier.trust(authority);
    trusted.map_err(|error| Error::Plain(format!("--ca: {error}")))?;
    client(verifier)
}

fn read_secret(flag: &str, path: &str) -> Result<String, Error> {
    let read = match path {
        "-" => text_file::read_from(std::io::stdin()),
        path => text_file::read(path),
    };
    let text = read.map_err(|why| Error::Plain(format!("--{flag} {path}: {why}")))?;
    match text.trim() {
        "" => Err(Error::Plain(format!("--{flag} {path}: it is empty"))),
        token => Ok(token.to_owned()),
    }
}

fn choose<'a>(clients: &'a [LoginClient], id: Option<&str>) -> Result<&'a LoginClient, Error> {
    let is_asked = |client: &&LoginClient| id.is_none_or(|id| client.client_id == id);
    let ids = || Vec::from_iter(clients.iter().map(|it| it.client_id.as_str())).join(", ");
    match Vec::from_iter(clients.iter().filter(is_asked))[..] {
        [client] => Ok(client),
        _ if clients.is_empty() => Err(Error::plain(
            "--id-token-file: it is needed, because no user of this swarm has a --client-id",
        )),
        _ => Err(Error::Plain(format!(
            "--client-id: choose one of {}",
            ids()
        ))),
    }
}

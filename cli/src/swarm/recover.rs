//! `swarm restore --from`: state and images, then the lost volumes, then the wait for the services.
//!
//! Invariant: each step does only what is left, so the command can be given again.

use super::{backup, confirm, repository, unlock};
use crate::{
    Session, alert,
    args::Matches,
    errors::{Error, os_text},
    format::text::harmless,
    image, output, volume,
};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::Method;
use std::time::{Duration, Instant};
use wsw_api::problem::Kind;
use wsw_api::volume::{credentials, is_credential};
use wsw_engine_types::swarm::UNLOCK_KEY_HEADER;
use wsw_engine_types::volume::ClusterVolume;

/// Volumes that are restored at a time.
const MAX_RESTORES: usize = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time for which nothing starts before the command reports the remaining problems.
const PATIENCE: Duration = Duration::from_secs(20);

/// Takes the credentials from a file, from restic's variables, or from the user.
#[allow(clippy::disallowed_methods)] // The environment is its subject.
fn secret(matches: &Matches) -> Result<Bytes, Error> {
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let (name, value) = (name.into_string().ok()?, value.into_string().ok()?);
        is_credential(&name).then(|| format!("{name}=\"{value}\"\n"))
    });
    let mut text: String = variables.collect();
    if let Some(path) = matches.text("secret-file") {
        let unread = |why: String| Error::Plain(format!("--secret-file {path}: {why}"));
        let content = std::fs::read(path).map_err(|error| unread(os_text(&error)))?;
        return credentials(&content)
            .map(|_| content.into())
            .map_err(unread);
    }
    if credentials(text.as_bytes()).is_err() || !text.contains("RESTIC_PASSWORD=") {
        let password = unlock::read_key("Enter the password of the repository: ")?;
        text += &format!("RESTIC_PASSWORD=\"{password}\"\n");
    }
    Ok(text.into())
}

pub(super) async fn run(
    session: &Session,
    matches: &Matches,
    from: &str,
    addresses: &[(&'static str, String)],
) -> Result<(), Error> {
    let own = [
        ("from", from.to_owned()),
        ("copy", matches.on("copy").to_string()),
        (
            "skipPasswordCheck",
            matches.on("skip-password-check").to_string(),
        ),
    ];
    let (query, secret) = ([addresses, &own].concat(), secret(matches)?);
    let send = async |headers: &[(&'static str, String)]| {
        let body = Some(("text/plain", secret.clone()));
        (session
            .client
            .stream_with(Method::POST, "/wsw/swarm/recover", &query, headers, body))
        .await
    };
    let answer = match send(&[]).await {
        Err(Error::Daemon { status: 401, .. }) => {
            let key = unlock::read_key("Enter the unlock key of the backup: ")?;
            send(&[(UNLOCK_KEY_HEADER, key)]).await
        }
        answer => answer,
    };
    image::progress::show(answer?, false).await?;
    output::warn(backup::NEW_TOKENS);
    // Before the volumes, because a surviving node keeps their services waiting until it is confirmed.
    confirm::after_restore(session).await?;
    let volumes: Vec<ClusterVolume> = session.client.get("/wsw/volumes", &[]).await?;
    let lost = volumes.iter().filter(|it| it.is_lost);
    let restores = stream::iter(lost).map(|it| volume::recover(session, it));
    let results: Vec<_> = restores.buffer_unordered(MAX_RESTORES).collect().await;
    let mut errors: Vec<Error> = results.into_iter().filter_map(Result::err).collect();
    errors.extend(services(session).await.err());
    let consequence = "its services have only the files that their node has there";
    errors.extend(repository::warn_of_paths(session, consequence).await.err());
    Error::join(errors)
}

/// Waits until all services are well, or no longer get on.
async fn services(session: &Session) -> Result<(), Error> {
    let (mut shown, mut busy) = (String::new(), Instant::now());
    loop {
        let list = alert::problems(session).await?.problems;
        // A job's failure is older than the restore, and is only shown.
        let (own, others): (Vec<_>, Vec<_>) = (list.iter())
            .partition(|it| it.object == "service" && it.kind != Kind::JobFailed.as_str());
        let starting = own.iter().filter(|it| it.kind == Kind::Starting.as_str());
        let starting: Vec<&str> = starting.map(|it| it.name.as_str()).collect();
        if own.is_empty() || (starting.is_empty() && busy.elapsed() > PATIENCE) {
            others
                .iter()
                .chain(&own)
                .for_each(|it| output::warn(&alert::explain(it)));
            return match own.len() {
                0 => output::line(
                    "Swarm restored: all services run, and this node is its only manager.",
                ),
                count => Err(Error::Plain(format!(
                    "The swarm is restored, but {count} of its services do not run."
                ))),
            };
        }
        if let Some(first) = starting.first() {
            busy = Instant::now();
            if shown != *first {
                shown = (*first).to_owned();
                output::line(&format!("service {}: starting", harmless(first)))?;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

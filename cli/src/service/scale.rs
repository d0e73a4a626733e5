//! `service scale`.

use serde_json::json;
use wsw_engine_types::{Updated, service::Service};

use super::progress::{self, WaitUntil};
use crate::{
    Session,
    args::{Matches, values},
    errors::Error,
    format::reference::normalize,
    json::{Editable, text},
    output,
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    for pair in &matches.args {
        if !pair
            .split_once('=')
            .is_some_and(|(service, replicas)| !service.is_empty() && !replicas.is_empty())
        {
            let usage = "wsw service scale SERVICE=REPLICAS [SERVICE=REPLICAS...]";
            return Err(Error::Plain(format!(
                "invalid scale specifier '{pair}'.\nSee 'wsw service scale --help'.\n\nUsage:  {usage}\n\nScale one or multiple replicated services"
            )));
        }
    }
    let mut errors = Vec::new();
    let mut scaled = Vec::new();
    for pair in &matches.args {
        let Some((service, replicas)) = pair.split_once('=') else {
            continue;
        };
        let replicas = match values::parse_decimal(replicas) {
            Ok(replicas) => replicas,
            Err(why) => {
                errors.push(Error::Plain(format!(
                    "{service}: invalid replicas value {replicas}: {why}"
                )));
                continue;
            }
        };
        match scale(&session, service, replicas).await {
            Ok(()) => {
                output::line(&format!("{service} scaled to {replicas}"))?;
                scaled.push(service);
            }
            Err(error @ Error::Silent(_)) => return Err(error),
            Err(error) => errors.push(Error::Plain(format!("{service}: {error}"))),
        }
    }
    if !matches.on("detach") {
        for service in scaled {
            if let Err(error) =
                progress::wait(&session.client, service, false, WaitUntil::Running).await
            {
                errors.push(Error::Plain(format!("{service}: {error}")));
            }
        }
    }
    Error::join(errors)
}

async fn scale(session: &Session, name: &str, replicas: u64) -> Result<(), Error> {
    output::warnings(set_replicas(session, name, replicas).await?.warnings());
    Ok(())
}

/// Sets the number of replicas and returns the daemon's answer, which may have warnings.
pub async fn set_replicas(session: &Session, name: &str, replicas: u64) -> Result<Updated, Error> {
    let path = crate::client::escape(name);
    let mut service: Editable<Service> = session
        .client
        .get(&format!("/services/{path}"), &[])
        .await?;
    let current = service.current.spec().mode();
    let mode = &mut service.spec["Mode"];
    if current.replicated.is_some() {
        mode["Replicated"]["Replicas"] = json!(replicas);
    } else if current.replicated_job.is_some() {
        mode["ReplicatedJob"]["TotalCompletions"] = json!(replicas);
    } else {
        return Err(Error::plain(
            "scale can only be used with replicated or replicated-job mode",
        ));
    }
    write(session, &service, &[], &[]).await
}

/// Writes the changed spec back with the version that was read.
pub async fn send(
    session: &Session,
    service: &Editable<Service>,
    extra: &[(&'static str, String)],
) -> Result<(), Error> {
    send_with(session, service, extra, &[]).await
}

pub async fn send_with(
    session: &Session,
    service: &Editable<Service>,
    extra: &[(&'static str, String)],
    headers: &[(&'static str, String)],
) -> Result<(), Error> {
    output::warnings(write(session, service, extra, headers).await?.warnings());
    Ok(())
}

async fn write(
    session: &Session,
    service: &Editable<Service>,
    extra: &[(&'static str, String)],
    headers: &[(&'static str, String)],
) -> Result<Updated, Error> {
    let mut query = vec![("version", service.current.version().index().to_string())];
    query.extend_from_slice(extra);
    let mut spec = service.spec.clone();
    if let Some(image) = spec["TaskTemplate"]["ContainerSpec"].get_mut("Image") {
        *image = json!(normalize(text(image)));
    }
    let path = format!("/services/{}/update", service.current.id());
    session
        .client
        .post_with(&path, &query, &spec, headers)
        .await
}

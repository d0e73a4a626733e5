//! `service restart`, `stop` and `start`.

use serde_json::json;
use wsw_api::service_labels::STOPPED;
use wsw_engine_types::service::Service;

use super::{
    progress::{self, WaitUntil},
    scale,
};
use crate::{Session, args::Matches, client::escape, errors::Error, json::Editable, output};

/// Replaces all tasks, by the service's settings for updates.
pub async fn restart(session: Session, matches: Matches) -> Result<(), Error> {
    change(&session, &matches, |service| {
        start_again(service);
        service.spec["TaskTemplate"]["ForceUpdate"] =
            json!(service.current.spec().task().force_update() + 1);
    })
    .await
}

pub async fn stop(session: Session, matches: Matches) -> Result<(), Error> {
    change(&session, &matches, |service| {
        service.spec["Labels"][STOPPED] = "true".into()
    })
    .await
}

pub async fn start(session: Session, matches: Matches) -> Result<(), Error> {
    change(&session, &matches, start_again).await
}

fn start_again(service: &mut Editable<Service>) {
    if let Some(labels) = service.spec["Labels"].as_object_mut() {
        labels.remove(STOPPED);
    }
}

async fn change(
    session: &Session,
    matches: &Matches,
    edit: impl Fn(&mut Editable<Service>),
) -> Result<(), Error> {
    let (mut errors, mut changed) = (Vec::new(), Vec::new());
    for name in &matches.args {
        let sent = async {
            let mut service = session
                .client
                .get(&format!("/services/{}", escape(name)), &[])
                .await?;
            edit(&mut service);
            scale::send(session, &service, &[]).await
        };
        match sent.await {
            Ok(()) => {
                output::line(name)?;
                changed.push(name);
            }
            Err(error) => errors.push(Error::Plain(format!("{name}: {error}"))),
        }
    }
    for name in changed.into_iter().filter(|_| !matches.on("detach")) {
        let waited = progress::wait(
            &session.client,
            name,
            matches.on("quiet"),
            WaitUntil::Running,
        );
        errors.extend(
            waited
                .await
                .err()
                .map(|error| Error::Plain(format!("{name}: {error}"))),
        );
    }
    Error::join(errors)
}

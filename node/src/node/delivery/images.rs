//! The leader's requests to registries for services that follow a tag, and its writes.
//!
//! Never: decides (`wsw_planner::follow`).

use super::{CHECK_INTERVAL, Shared};
use crate::host::now;
use futures_util::{StreamExt, stream};
use std::collections::BTreeSet;
use std::time::Duration;
use wsw_api::reference::name_and_digest;
use wsw_images::Images;
use wsw_planner::Store;
use wsw_planner::follow::{self, Question};

/// Registries that are asked at a time.
const MAX_REQUESTS: usize = 4;
/// Longest sleep: the wall clock may have been set meanwhile.
const MAX_SLEEP: Duration = Duration::from_secs(60);
/// Least pause between two rounds, and its least ratio to the time that a look at all services takes.
const MIN_PAUSE: Duration = Duration::from_millis(100);
const REST: u32 = 100;

/// Runs until it is dropped.
pub(super) async fn keep(shared: &Shared) -> Option<()> {
    let (manager, mut applied) = (&shared.manager, shared.manager.applied());
    loop {
        applied.mark_unchanged();
        let begun = tokio::time::Instant::now();
        let due = match manager.leads() {
            true => follow::due(&manager.store(), now(), &mut rand::random),
            false => follow::Due::default(),
        };
        let mut pause = MIN_PAUSE.max(begun.elapsed() * REST);
        let mut wake = due.wake.map(|at| Duration::from_nanos(at.since(now())));
        let mut sequences = due.writes;
        sequences.extend(Box::pin(ask_all(shared, due.questions)).await?);
        for sequence in sequences {
            for write in sequence {
                if let Err(error) = manager.write(write).await {
                    tracing::debug!(%error, "cannot follow an image");
                    (pause, wake) = (CHECK_INTERVAL, Some(Duration::ZERO));
                    break;
                }
            }
        }
        tokio::time::sleep(pause).await;
        let sleep = wake.map_or(MAX_SLEEP, |wake| wake.saturating_sub(pause).min(MAX_SLEEP));
        if let Ok(changed) = tokio::time::timeout(sleep, applied.changed()).await {
            changed.ok()?;
        }
    }
}

/// Asks once for each image and login, and returns the writes of the answers.
async fn ask_all(
    shared: &Shared,
    questions: Vec<Question>,
) -> Option<Vec<Vec<wsw_api::control::Write>>> {
    let images = shared.node.upgrade()?.runtime.images().clone();
    let mut groups: Vec<Vec<Question>> = Vec::new();
    for question in questions {
        let is_same = |other: &Question| {
            let other_service = Question {
                service: question.service,
                ..other.clone()
            };
            other_service == question
        };
        match groups
            .iter_mut()
            .find(|group| group.first().is_some_and(is_same))
        {
            Some(group) => group.push(question),
            None => groups.push(vec![question]),
        }
    }
    let answers = groups.into_iter().map(|group| {
        let (images, architectures) = (images.clone(), architectures(&shared.manager.store()));
        async move {
            let digest = ask(&images, group.first()?, &architectures).await;
            Some((group, digest))
        }
    });
    let answers = stream::iter(Vec::from_iter(answers)).buffer_unordered(MAX_REQUESTS);
    let (answers, mut writes): (Vec<_>, _) = (answers.collect().await, Vec::new());
    let view = shared.manager.store();
    for (group, digest) in answers.into_iter().flatten() {
        let digest = digest.as_deref().map_err(String::as_str);
        let own = group
            .iter()
            .filter_map(|it| follow::answered(&view, it, digest, now()));
        writes.extend(own.map(|write| vec![write]));
    }
    Some(writes)
}

/// Returns the architectures whose images some node runs, also by emulation.
fn architectures(view: &Store) -> BTreeSet<String> {
    let descriptions = view.nodes().map(|node| &node.description);
    let platforms = descriptions.flat_map(|it| it.platforms.iter().chain([&it.platform]));
    let all = platforms.map(|it| it.architecture.clone());
    all.filter(|it| !it.starts_with("wasm")).collect()
}

/// Returns the tag's digest, if the registry is the one that the running image has come from. Returns the running
/// digest if the tag has changed only for other architectures.
async fn ask(
    images: &Images,
    question: &Question,
    architectures: &BTreeSet<String>,
) -> Result<String, String> {
    let (image, auth) = (&question.image, question.auth.as_ref());
    let (name, running) = name_and_digest(image);
    if images.resolve(image).is_ok_and(|it| it.is_local()) && !images.is_pushed(name) {
        return Err("the image was built or loaded in the swarm, so it has no registry".into());
    }
    let found = (images.variants(name, auth).await).map_err(|error| error.message)?;
    if running.is_empty() {
        return Err("the service's image has no digest to compare with; update it without --no-resolve-image".into());
    }
    if found.digest == running {
        return Ok(found.digest);
    }

    match images.variants(image, auth).await {
        Ok(old) if old.are_same_for(&found, architectures) => Ok(old.digest),
        Err(error) if !question.is_known => Err(format!(
            "the registry may not be that of the running image: {}",
            error.message
        )),
        _ => Ok(found.digest),
    }
}

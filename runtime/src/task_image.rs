//! Finds a task's image on this node or pulls it (SwarmKit's `Prepare`).
//!
//! Owns: the decision to contact a registry. An image named by digest is pulled at most once. One
//! named by tag is looked up each time, but an unreachable registry stops no task whose image is on
//! the node. Images that were loaded instead of pulled are used as they are.

use crate::config::IsConfined;
use crate::executor::TaskRequest;
use wsw_api::image::Image;
use wsw_api::registry::RegistryAuth;
use wsw_api::runtime::{Error, Result};
use wsw_images::{Images, PullRequest};

/// Returns the image on this node, pulling it first when needed. A standalone container keeps the
/// image that its name meant when it was created.
pub(crate) async fn find_or_pull(
    images: &Images,
    request: &TaskRequest,
    is_confined: IsConfined,
) -> Result<Image> {
    if let Some(standalone) = &request.standalone {
        return images.of_standalone(&standalone.image);
    }
    let name = &request.spec.container.image;
    let found = by_name(images, name, request.auth.clone()).await;
    found.or_else(|error| {
        let pinned = images.pinned(request.service, name);
        // A pinned image is a worker's choice, and the service may have gained privileges since the leader allowed it.
        let allowed = pinned.filter(|_| is_confined(&request.service_labels, &request.spec));
        allowed.ok_or(error)
    })
}

/// Returns an image that a service names.
pub(crate) async fn by_name(
    images: &Images,
    name: &str,
    auth: Option<RegistryAuth>,
) -> Result<Image> {
    // Not temporary: the pull was retried already, and the task's restart policy decides on the next attempt.
    find(images, name, auth, Error::NotThere).await
}

/// The same ahead of any task. A manager has seen an image with a digest, so a failure to get it may pass.
pub(crate) async fn ahead(
    images: &Images,
    name: &str,
    auth: Option<RegistryAuth>,
) -> Result<Image> {
    match name.contains('@') {
        true => find(images, name, auth, Error::Temporary).await,
        false => by_name(images, name, auth).await,
    }
}

/// `unavailable` makes the error for a registry or a disk that fails.
async fn find(
    images: &Images,
    name: &str,
    auth: Option<RegistryAuth>,
    unavailable: fn(String) -> Error,
) -> Result<Image> {
    let found = images.of_repository(name);
    let settled = found
        .as_ref()
        .is_ok_and(|image| name.contains('@') || image.is_local());
    if settled {
        return found;
    }
    let image = {
        let pulled = images
            .ensure(PullRequest {
                reference: name.to_owned(),
                platform: None,
                auth,
            })
            .await;
        match (pulled, found) {
            (Ok(pulled), _) => images.find(&pulled.image)?,
            (Err(error), Ok(image)) => {
                tracing::warn!(image = %name, %error, "pull failed, using image on this node");
                image
            }
            (Err(error @ (Error::Invalid(_) | Error::Unsupported(_))), Err(_)) => {
                return Err(error);
            }
            (Err(error), Err(_)) => {
                let text = format!("No such image: {name} ({error})");
                return Err(match error {
                    Error::Temporary(_) => unavailable(text),
                    _ => Error::NotThere(text),
                });
            }
        }
    };
    Ok(image)
}

/// Unpacks a Linux image, or compiles the modules of a WebAssembly image.
pub(crate) async fn prepare(images: &Images, image: &Image) -> Result<()> {
    if image.wasm_kind.is_none() {
        return images.layers(image).await.map(drop);
    }
    for module in image.modules() {
        images.artifact(module).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process_spec::tests::request;
    use wsw_api::spec::ContainerSpec;
    use wsw_images::fixture::{Store, artifact, module, pin};

    /// No registry listens there.
    const NAME: &str = "127.0.0.1:1/app:1";

    #[tokio::test]
    async fn a_pin_counts_last_and_for_a_confined_task_of_its_service() {
        let store = Store::new();
        let task = request(ContainerSpec {
            image: NAME.into(),
            ..ContainerSpec::default()
        });
        let tag = pin(task.service, NAME);
        store.load(artifact(&tag, &module("pinned"))).await.unwrap();
        let found = async |task: &TaskRequest, is_confined: IsConfined| {
            let image = Box::pin(find_or_pull(&store.images, task, is_confined)).await;
            image.ok().map(|it| it.tags)
        };
        assert_eq!(found(&task, |_, _| true).await, Some(vec![tag]));
        assert_eq!(found(&task, |_, _| false).await, None);

        let mut of_other = task.clone();
        of_other.service = wsw_api::ServiceId::default();
        assert_eq!(found(&of_other, |_, _| true).await, None);

        store.load(artifact(NAME, &module("named"))).await.unwrap();
        assert_eq!(found(&task, |_, _| true).await, Some(vec![NAME.to_owned()]));
    }
}

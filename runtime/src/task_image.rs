//! Finds a task's image on this node or pulls it (SwarmKit's `Prepare`).
//!
//! Owns: the decision to contact a registry. An image named by digest is pulled at most once. One
//! named by tag is looked up each time, but an unreachable registry stops no task whose image is on
//! the node. Images that were loaded instead of pulled are used as they are.

use crate::executor::TaskRequest;
use wsw_api::image::Image;
use wsw_api::registry::RegistryAuth;
use wsw_api::runtime::{Error, Result};
use wsw_images::{Images, PullRequest};

/// Returns the image on this node, pulling it first when needed. A standalone container keeps the
/// image that its name meant when it was created.
pub(crate) async fn find_or_pull(images: &Images, request: &TaskRequest) -> Result<Image> {
    if let Some(standalone) = &request.standalone {
        return images.of_standalone(&standalone.image);
    }
    let name = &request.spec.container.image;
    match images.pinned(request.service, name) {
        Some(image) if images.of_task(name).is_err() => Ok(image),
        _ => by_name(images, name, request.auth.clone()).await,
    }
}

/// Returns an image that a service names.
pub(crate) async fn by_name(
    images: &Images,
    name: &str,
    auth: Option<RegistryAuth>,
) -> Result<Image> {
    let found = images.of_task(name);
    let settled = found
        .as_ref()
        .is_ok_and(|image| name.contains('@') || image.repo_digests.is_empty());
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
            // Not temporary: the pull was retried already, and the task's restart policy decides on
            // the next attempt.
            (Err(error), Err(_)) => {
                return Err(Error::NotThere(format!("No such image: {name} ({error})")));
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

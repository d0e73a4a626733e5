//! Finds a task's image on this node or pulls it (SwarmKit's `Prepare`).
//!
//! Owns: the decision to contact a registry. An image named by digest is pulled at most once. One
//! named by tag is looked up each time, but an unreachable registry stops no task whose image is on
//! the node. Images that were loaded instead of pulled are used as they are.

use crate::executor::TaskRequest;
use wsw_api::confine::{DEFAULT_CAPABILITIES, Seccomp, capability};
use wsw_api::image::Image;
use wsw_api::labels;
use wsw_api::outbound::Outbound;
use wsw_api::registry::RegistryAuth;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::{Mount, MountKind};
use wsw_images::{Images, PullRequest};

/// Returns the image on this node, pulling it first when needed. A standalone container keeps the
/// image that its name meant when it was created.
pub(crate) async fn find_or_pull(images: &Images, request: &TaskRequest) -> Result<Image> {
    if let Some(standalone) = &request.standalone {
        return images.of_standalone(&standalone.image);
    }
    let name = &request.spec.container.image;
    let found = by_name(images, name, request.auth.clone()).await;
    found.or_else(|error| {
        let pinned = images.pinned(request.service, name);
        pinned.filter(|_| is_confined(request)).ok_or(error)
    })
}

/// True if a task gets nothing of its node. A pinned image is a worker's choice, and the service may have gained
/// privileges since the leader allowed the pin.
fn is_confined(request: &TaskRequest) -> bool {
    let (spec, container) = (&request.spec, &request.spec.container);
    let confinement = &container.confinement;
    let is_default =
        |name: &String| capability(name).is_ok_and(|it| DEFAULT_CAPABILITIES.contains(&&*it));
    let is_of_node = |mount: &Mount| {
        let driver = mount.volume.as_ref().and_then(|it| it.driver.as_ref());
        mount.kind == MountKind::Bind
            || mount.driver() != wsw_api::mount::LOCAL_DRIVER
            || driver.is_some_and(|it| !it.options.is_empty())
    };
    let mut all_labels = container.labels.iter().chain(&request.service_labels);

    !spec.host_network
        && spec.resources.generic.is_empty()
        && spec.networks.iter().all(|it| it.on_node.is_none())
        && confinement.capability_add.iter().all(is_default)
        && confinement.seccomp == Seccomp::Default
        && !confinement.apparmor_disabled
        && !container.mounts.iter().any(is_of_node)
        && !all_labels.any(|(name, value)| opens_node(name, value))
}

/// True for a label that gives a task something of its node.
fn opens_node(label: &str, value: &str) -> bool {
    match label {
        labels::DEVICES | labels::DEVICE_RULES | labels::GPUS | labels::API => true,
        labels::PRIVILEGED | labels::LOOPBACK => wsw_api::values::boolean(value) != Some(false),
        labels::RUNTIME => value != wsw_api::shim::RUNTIME_NAME,
        labels::SECURITY_OPT => !value
            .split(',')
            .all(|it| it.trim().starts_with("no-new-privileges")),
        labels::NETWORK_MODE | labels::PID | labels::IPC | labels::UTS | labels::CGROUPNS => {
            !["none", "private", "shareable"].contains(&value)
        }
        labels::POST_START | labels::PRE_STOP => value.contains("privileged"),
        labels::ALLOW_OUTBOUND => {
            let list = Outbound::parse(value).unwrap_or_default();
            list.has_local_target() || list.has_metadata_target()
        }
        _ => false,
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

//! Images of this node.

use super::{some_list, some_map, some_text};
use crate::image_store::{Code, Image, ImageDescriptor, ImageRemoval, Step};
use crate::time;
use std::collections::BTreeMap;
use wsw_api::reference::repository;
use wsw_api::time::SECOND;
use wsw_engine_types::human_size::human_size;
use wsw_engine_types::image::GraphDriver;
use wsw_engine_types::{Empty, image as api};

/// Name of the storage driver: images and containers are in wsw's own store.
pub const STORE: &str = "wsw";
/// Characters of a full progress bar.
const BAR: usize = 50;
/// docker's text for a missing name.
const NONE: &str = "<none>";

/// Returns the digests with names, such as `app@sha256:…`: those from registries, and for names
/// without one the image's own digest.
pub fn digests(image: &Image) -> Vec<String> {
    let known = |name: &str| {
        image
            .repo_digests
            .iter()
            .any(|digest| repository(digest) == name)
    };
    let mut names: Vec<&str> = image.tags.iter().map(|tag| repository(tag)).collect();
    names.dedup();
    let own = names
        .into_iter()
        .filter(|name| !known(name))
        .map(|name| format!("{name}@{}", image.digest));
    image.repo_digests.iter().cloned().chain(own).collect()
}

fn descriptor(image: &Image) -> api::Descriptor {
    api::Descriptor {
        media_type: Some(image.manifest_media_type.clone()),
        digest: Some(image.digest.clone()),
        size: Some(image.manifest_size),
    }
}

/// Returns the descriptor of the manifest that a container of this image runs.
pub fn manifest(image: &Image) -> api::ManifestDescriptor {
    let api::Descriptor {
        media_type,
        digest,
        size,
    } = descriptor(image);
    api::ManifestDescriptor {
        media_type,
        digest,
        size,
        platform: Some(api::OciPlatform {
            variant: some_text(&image.variant),
            ..platform(&image.platform)
        }),
    }
}

/// Converts a platform; its architecture may include a variant (`arm/v7`).
fn platform(platform: &wsw_api::spec::Platform) -> api::OciPlatform {
    let (architecture, variant) = platform
        .architecture
        .split_once('/')
        .unwrap_or((&platform.architecture, ""));
    api::OciPlatform {
        architecture: Some(architecture.to_owned()),
        os: Some(platform.os.clone()),
        variant: some_text(variant),
        ..Default::default()
    }
}

/// Returns the list entry with the names that match. Clients before 1.43 print the fields of images
/// without names unchanged, so they receive docker's text.
pub fn summary(image: &Image, minor: u32, named: impl Fn(&String) -> bool) -> api::ImageSummary {
    let only = |names: Vec<String>| names.into_iter().filter(|name| named(name)).collect();
    let none = |list: Vec<String>, word: String| {
        if list.is_empty() && minor < 43 {
            vec![word]
        } else {
            list
        }
    };
    api::ImageSummary {
        id: Some(image.digest.clone()),
        parent: Some(String::new()),
        tags: Some(none(only(image.tags.clone()), format!("{NONE}:{NONE}"))),
        digests: Some(none(only(digests(image)), format!("{NONE}@{NONE}"))),
        created: Some(
            image
                .created
                .map_or(0, |at| i64::try_from(at.0 / SECOND).unwrap_or_default()),
        ),
        size: Some(image.size.cast_signed()),
        virtual_size: (minor < 44).then_some(image.size),
        shared_size: Some(-1),
        labels: Some(some_map(&image.labels)),
        containers: Some(-1),
        descriptor: (minor >= 48).then(|| descriptor(image)),
        manifests: None,
    }
}

/// Describes an image's only manifest. Its size does not include unpacked files, which containers
/// share with the store.
pub fn manifest_summary(image: &Image, containers: Vec<String>) -> api::ManifestSummary {
    api::ManifestSummary {
        id: Some(image.digest.clone()),
        descriptor: Some(descriptor(image)),
        available: Some(true),
        size: Some(api::ManifestSize {
            content: Some(image.size),
            total: Some(image.size),
        }),
        kind: Some("image".into()),
        image: Some(api::ManifestImage {
            platform: manifest(image).platform,
            size: Some(api::UnpackedSize { unpacked: Some(0) }),
            containers: Some(some_list(&containers)),
        }),
    }
}

/// Returns the digests of the uncompressed layers if the configuration has them; artefacts do not.
fn layers(image: &Image) -> &[String] {
    if image.diff_ids.is_empty() {
        &image.layers
    } else {
        &image.diff_ids
    }
}

/// Converts compiled code to an entry of docker's build cache: both are created locally and can be
/// created again.
pub fn code(code: &Code) -> api::CacheRecord {
    api::CacheRecord {
        id: Some(code.module.trim_start_matches("sha256:").to_owned()),
        kind: Some("compiled".into()),
        description: Some(format!("code of the Wasm module {}", code.module)),
        in_use: Some(code.tasks > 0),
        shared: Some(false),
        size: Some(code.size),
        created: Some(time::rfc3339(code.made)),
        last_used: Some(time::rfc3339(code.used)),
        usage_count: Some(code.tasks),
    }
}

/// Converts the result of pruning compiled code.
pub fn code_pruned(gone: &[Code]) -> api::CachePruneReport {
    let ids = gone
        .iter()
        .map(|code| code.module.trim_start_matches("sha256:").to_owned());
    api::CachePruneReport {
        deleted: Some(ids.collect()).filter(|ids: &Vec<String>| !ids.is_empty()),
        reclaimed: gone.iter().map(|code| code.size).sum(),
    }
}

/// Returns the details of an image.
pub fn inspect(image: &Image, minor: u32) -> api::ImageInspect {
    let wasm = image
        .wasm_kind
        .as_ref()
        .map(|kind| format!("wasm {}", kind.as_str()));
    let keys = |names: &[String]| {
        names
            .iter()
            .map(|name| (name.clone(), Empty {}))
            .collect::<BTreeMap<_, _>>()
    };
    api::ImageInspect {
        id: image.digest.clone(),
        tags: image.tags.clone(),
        digests: digests(image),
        comment: wasm.unwrap_or_else(|| image.comment.clone()),
        created: image.created.map(time::rfc3339),
        docker_version: image.docker_version.clone(),
        author: image.author.clone(),
        config: api::ImageConfig {
            cmd: some_list(&image.cmd),
            entrypoint: some_list(&image.entrypoint),
            env: some_list(&image.env),
            exposed: keys(&image.exposed_ports),
            healthcheck: image.healthcheck.as_ref().map(super::health::write),
            labels: some_map(&image.labels),
            on_build: some_list(&image.on_build),
            shell: image.shell.clone(),
            stop_signal: image.stop_signal.clone(),
            user: image.user.clone(),
            volumes: Some(keys(&image.volumes)).filter(|volumes| !volumes.is_empty()),
            working_dir: image.working_dir.clone(),
        },
        architecture: image.platform.architecture.clone(),
        variant: image.variant.clone(),
        os: image.platform.os.clone(),
        size: image.size,
        virtual_size: (minor < 44).then_some(image.size),
        graph_driver: GraphDriver {
            data: None,
            name: STORE.into(),
        },
        root_fs: api::RootFs {
            kind: Some("layers".into()),
            layers: some_list(layers(image)),
        },
        metadata: api::Metadata {
            tagged: Some(
                image
                    .tagged_at
                    .map_or_else(|| time::ZERO.to_owned(), time::rfc3339),
            ),
        },
        descriptor: (minor >= 48).then(|| descriptor(image)),
        ..Default::default()
    }
}

/// Returns the digest and platforms that `service create` requests before it sends a spec.
pub fn distribution(look: &ImageDescriptor) -> api::Distribution {
    let descriptor = api::Descriptor {
        media_type: Some(look.media_type.clone()),
        digest: Some(look.digest.clone()),
        size: Some(look.size),
    };
    api::Distribution {
        descriptor: Some(descriptor),
        platforms: Some(look.platforms.iter().map(platform).collect()),
    }
}

/// Returns the progress of a transfer as Docker's engine draws it for old clients; none before the
/// first byte of an unknown total.
pub fn progress_bar(current: u64, total: u64) -> Option<String> {
    let size = |bytes: u64| human_size(bytes as f64);
    if total == 0 {
        return (current > 0).then(|| format!("{:>8}", size(current)));
    }
    let done = usize::try_from(current.saturating_mul(100) / total / 2);
    let done = done.unwrap_or(BAR).min(BAR);
    let bar = format!("[{}>{}]", "=".repeat(done), " ".repeat(BAR - done));
    Some(if current > total {
        format!("{bar} {:>8}", size(current))
    } else {
        format!("{bar} {:>8}/{}", size(current), size(total))
    })
}

/// Converts one step of an image's history.
pub fn step(step: &Step) -> api::HistoryStep {
    api::HistoryStep {
        id: Some(step.id.clone()),
        created: Some(
            step.created
                .map_or(0, |at| i64::try_from(at.0 / SECOND).unwrap_or_default()),
        ),
        created_by: Some(step.created_by.clone()),
        tags: Some(step.tags.clone()).filter(|tags| !tags.is_empty()),
        size: Some(step.size),
        comment: Some(step.comment.clone()),
    }
}

/// Converts the result of a prune.
pub fn pruned(done: &[ImageRemoval], freed: u64) -> api::PruneReport {
    api::PruneReport {
        deleted: Some(removed(done)).filter(|done| !done.is_empty()),
        freed,
    }
}

/// Converts the steps of a removal, in order.
pub fn removed(done: &[ImageRemoval]) -> Vec<api::RemovalLine> {
    let line = |step: &ImageRemoval| match step {
        ImageRemoval::Untagged(name) => api::RemovalLine {
            untagged: Some(name.clone()),
            ..Default::default()
        },
        ImageRemoval::Deleted(digest) => api::RemovalLine {
            deleted: Some(digest.clone()),
            ..Default::default()
        },
    };
    done.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platforms_have_their_variant() {
        let of = |architecture: &str| wsw_api::spec::Platform {
            os: "linux".into(),
            architecture: architecture.into(),
        };
        let shown = |platform: api::OciPlatform| serde_json::to_string(&platform).unwrap();
        assert_eq!(
            shown(platform(&of("arm/v7"))),
            r#"{"architecture":"arm","os":"linux","variant":"v7"}"#
        );
        assert_eq!(
            shown(platform(&of("s390x"))),
            r#"{"architecture":"s390x","os":"linux"}"#
        );
        let image = Image {
            platform: of("arm"),
            variant: "v7".into(),
            ..Image::default()
        };
        let shown = serde_json::to_string(&inspect(&image, 50)).unwrap();
        assert!(
            shown.contains(r#""Architecture":"arm","Variant":"v7","Os":"linux""#),
            "{shown}"
        );
    }
}

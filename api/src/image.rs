//! Images of a node, as shared by its store, the Engine API and the daemon.
//!
//! Owns: the shapes. `Image` is also stored on disk.
//! Never: contains spellings of a registry or of Docker.

use crate::Time;
use crate::application::Application;
use crate::health::HealthConfig;
use crate::shim::Kind;
use crate::spec::{ContainerSpec, Platform};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// An image of this node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// Digest of the manifest: `sha256:…`; the image's id.
    pub digest: String,
    /// Names as Docker shows them: `app:latest`. The index stores them; they are filled in when the
    /// image is read.
    #[serde(skip)]
    pub tags: Vec<String>,
    /// `name@sha256:…` as registries gave it; the digest may be that of a platform index.
    #[serde(default)]
    pub repo_digests: Vec<String>,
    #[serde(default, skip_serializing_if = "Arrival::is_direct")]
    pub arrival: Arrival,
    /// `wasi`/`wasm` for all Wasm images, whatever their configuration contains: the exports decide
    /// what they need.
    pub platform: Platform,
    /// Bytes of manifest, configuration and layers.
    pub size: u64,
    pub created: Option<Time>,
    pub labels: BTreeMap<String, String>,
    /// Kind of the module, by its exports.
    pub wasm_kind: Option<Kind>,
    /// Digest of the module, of an application its first one; empty for images of other platforms.
    pub module_digest: String,
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    pub env: Vec<String>,
    pub working_dir: String,
    pub manifest_media_type: String,
    pub manifest_size: u64,
    /// Digests of the layers, in order.
    pub layers: Vec<String>,
    #[serde(default)]
    pub config_digest: String,
    /// Digests of the layers as they unpack (docker's `RootFS`); empty for artefacts.
    #[serde(default)]
    pub diff_ids: Vec<String>,
    #[serde(default)]
    pub author: String,
    #[serde(default)]
    pub user: String,
    /// Stop signal as written in the image; empty for SIGTERM.
    #[serde(default)]
    pub stop_signal: String,
    /// Paths that are volumes in every container of the image.
    #[serde(default)]
    pub volumes: Vec<String>,
    /// Its `HEALTHCHECK`.
    #[serde(default)]
    pub healthcheck: Option<HealthConfig>,
    /// Its `SHELL`; empty for Docker's default.
    #[serde(default)]
    pub shell: Vec<String>,
    /// Ports that the image exposes: `80/tcp`.
    #[serde(default)]
    pub exposed_ports: Vec<String>,
    /// Its `ONBUILD`.
    #[serde(default)]
    pub on_build: Vec<String>,
    #[serde(default)]
    pub comment: String,
    /// Version of the Docker engine that built it.
    #[serde(default)]
    pub docker_version: String,
    /// Time when it was stored here, or last tagged.
    #[serde(default)]
    pub tagged_at: Option<Time>,
    /// Variant of the CPU, as the image's configuration names it: `v7`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub variant: String,
    /// Manifest of a Spin application.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub application: Option<Arc<Application>>,
    /// Imports whose functions trap. Unknown if the code was copied from a manager.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unserved: Vec<String>,
}

/// How an image has come to this node. A copy has `repo_digests` too, so these do not tell.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Arrival {
    /// It was pulled if it has `repo_digests`, and otherwise built or loaded.
    #[default]
    Direct,
    /// Only another node has sent it.
    Copied,
    /// A copy that was also built or loaded here, or restored as such an image.
    Adopted,
}

impl Arrival {
    const fn is_direct(&self) -> bool {
        matches!(self, Self::Direct)
    }
}

/// One effect of removing an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImageRemoval {
    Untagged(String),
    Deleted(String),
}

/// A line of `docker history`, the newest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The image's id for the newest step, `<missing>` for the others.
    pub id: String,
    pub created: Option<Time>,
    pub created_by: String,
    pub comment: String,
    pub size: u64,
    pub tags: Vec<String>,
}

impl Image {
    /// True if this node has got the image from a registry.
    pub fn is_pulled(&self) -> bool {
        self.arrival == Arrival::Direct && !self.repo_digests.is_empty()
    }

    /// True if it was built or loaded on this node, so that no registry says what its tags mean.
    pub fn is_own(&self) -> bool {
        self.arrival != Arrival::Copied && !self.is_pulled()
    }

    /// The same, or it was copied by a manager's tag. This node asks no registry about such an image.
    pub fn is_local(&self) -> bool {
        self.is_own() || self.repo_digests.is_empty()
    }

    /// Returns how the same image has come, once it has come a second time.
    pub fn arrival_with(&self, other: &Self) -> Arrival {
        let both = [self, other];
        if both.iter().any(|it| it.is_pulled()) {
            Arrival::Direct
        } else if both.iter().all(|it| it.arrival == Arrival::Copied) {
            Arrival::Copied
        } else if both.iter().all(|it| it.repo_digests.is_empty()) {
            Arrival::Direct
        } else {
            Arrival::Adopted
        }
    }

    pub fn descriptor(&self) -> ImageDescriptor {
        ImageDescriptor {
            media_type: self.manifest_media_type.clone(),
            digest: self.digest.clone(),
            size: self.manifest_size,
            platforms: vec![self.platform.clone()],
        }
    }

    /// Describes the image for an error message.
    pub fn describe(&self) -> String {
        let name = self
            .tags
            .first()
            .or(self.repo_digests.first())
            .unwrap_or(&self.digest);
        let Platform { os, architecture } = &self.platform;
        // "Linux image" is spelled out: it is the kind that most users try first.
        let kind = match os.as_str() {
            _ if !self.module_digest.is_empty() => "a Wasm image".into(),
            "linux" => format!("a Linux image (linux/{architecture})"),
            "" => "an image of an unknown platform".into(),
            _ => format!("an image for {os}/{architecture}"),
        };
        format!("image {name} is {kind}")
    }

    /// Digests of its modules: none, one, or that of each component of an application.
    pub fn modules(&self) -> Vec<&str> {
        match &self.application {
            Some(application) => (application.components.iter())
                .map(|component| component.module.as_str())
                .collect(),
            None if self.module_digest.is_empty() => Vec::new(),
            None => vec![&self.module_digest],
        }
    }

    /// Refuses a task of this image that cannot run, or warns of what it will miss.
    pub fn review(&self, container: &ContainerSpec) -> crate::Result<Vec<String>> {
        let mut warnings = Vec::new();
        if !self.unserved.is_empty() {
            warnings.push(format!(
                "the image imports {}, which wsw does not serve; the guest traps if it calls them",
                self.unserved.join(", ")
            ));
        }
        if let Some(application) = &self.application {
            (application.check_variables(container)).map_err(crate::Error::invalid)?;
            warnings.extend(application.missing_labels(container));
        }
        if let (Some(_), Some(check)) = (self.wasm_kind, &container.healthcheck) {
            check.http_target().map_err(crate::Error::invalid)?;
        }
        Ok(warnings)
    }

    /// True for a container image of the nodes' operating system.
    pub fn is_linux(&self) -> bool {
        self.module_digest.is_empty() && self.platform.os == "linux"
    }
}

/// End of the name of a build's policy, which lies beside its Dockerfile.
pub const POLICY_SUFFIX: &str = ".rego";

/// Returns the error for a build that has a policy.
pub fn policy_refusal(policy: &str) -> String {
    format!(
        "the build has the policy {policy}, which wsw cannot apply; remove it, or build elsewhere and push the image"
    )
}

/// Field of the configuration of an image that a source has built: a digest of all that went into the build. It is
/// the same on each node, although the image is not.
pub const RECIPE: &str = "wsw.recipe";

/// Target of an image name, on this node or at a registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageDescriptor {
    pub media_type: String,
    pub digest: String,
    pub size: u64,
    pub platforms: Vec<Platform>,
}

/// Options of `image prune`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Prune {
    /// Removes tagged images too.
    pub all: bool,
    /// Removes only images created before this moment.
    pub until: Option<Time>,
    /// Labels that an image must have: `name` or `name=value`.
    pub labels: Vec<String>,
    /// Labels that an image must not have.
    pub not_labels: Vec<String>,
    /// References by which containers and services name their images. An image in use keeps these
    /// tags, and loses its others.
    pub used_names: Vec<String>,
}

/// One line of docker's progress output of a pull or push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// A tag or the first digits of a layer; empty for the last lines.
    pub id: String,
    pub status: String,
    /// Bytes done and total, where there is something to count.
    pub figures: Option<(u64, u64)>,
    /// True for a layer's line (docker sends an empty `progressDetail` then).
    pub layer: bool,
}

/// Compiled code of one module, as stored on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Code {
    /// `sha256:…` of the module.
    pub module: String,
    pub size: u64,
    pub made: Time,
    /// Time when a task last requested it.
    pub used: Time,
    /// Number of tasks that use it.
    pub tasks: u64,
    /// It is what the code of several modules is made from, and belongs to no image.
    pub is_stencil: bool,
}

//! Images (`image.Summary`, `image.InspectResponse`, `registry.DistributionInspect`).

use super::{Empty, Map, answers, model, whole};
use std::collections::BTreeMap;

model! {
    /// Platform with OCI's field names.
    OciPlatform {
        architecture: String = "architecture",
        os: String = "os",
        os_version: String = "os.version",
        os_features: Vec<String> = "os.features",
        variant: String = "variant",
    }
}
answers! {
    /// An item of `GET /images/json`.
    ImageSummary {
        id: String = "Id",
        parent: String = "ParentId",
        tags: Vec<String> = "RepoTags",
        digests: Vec<String> = "RepoDigests",
        created: i64 = "Created",
        size: i64 = "Size",
        virtual_size: u64 = "VirtualSize",
        shared_size: i64 = "SharedSize",
        labels: Option<Map> = "Labels",
        containers: i64 = "Containers",
        descriptor: Descriptor = "Descriptor",
        manifests: Vec<ManifestSummary> = "Manifests",
    }
    /// Manifest of an image, on request.
    ManifestSummary {
        id: String = "ID",
        descriptor: Descriptor = "Descriptor",
        available: bool = "Available",
        size: ManifestSize = "Size",
        kind: String = "Kind",
        image: ManifestImage = "ImageData",
    }
    /// Bytes of a manifest's content, and with its unpacked files.
    ManifestSize { content: u64 = "Content", total: u64 = "Total" }
    /// Platform of a manifest and the containers that run it.
    ManifestImage { platform: OciPlatform = "Platform", size: UnpackedSize = "Size", containers: Option<Vec<String>> = "Containers" }
    /// Bytes of unpacked files.
    UnpackedSize { unpacked: u64 = "Unpacked" }
    /// Reference to a manifest.
    Descriptor { media_type: String = "mediaType", digest: String = "digest", size: u64 = "size" }
    /// Time of the last tag.
    Metadata { tagged: String = "LastTagTime" }
    /// Layers of an image.
    RootFs { kind: String = "Type", layers: Vec<String> = "Layers" }
    /// Reference to the manifest that a container runs.
    ManifestDescriptor { media_type: String = "mediaType", digest: String = "digest", size: u64 = "size", platform: OciPlatform = "platform" }
    /// Response of `GET /distribution/{name}/json`.
    Distribution { descriptor: Descriptor = "Descriptor", platforms: Vec<OciPlatform> = "Platforms" }
    /// One line of the response to a removal.
    RemovalLine { untagged: String = "Untagged", deleted: String = "Deleted" }
    /// One step of `GET /images/{name}/history`.
    HistoryStep {
        id: String = "Id",
        created: i64 = "Created",
        created_by: String = "CreatedBy",
        tags: Vec<String> = "Tags",
        size: u64 = "Size",
        comment: String = "Comment",
    }
    /// Progress message of a pull, push, load or build. One with an error is the last.
    Line {
        stream: String = "stream",
        status: String = "status",
        detail: LineDetail = "progressDetail",
        bar: String = "progress",
        id: String = "id",
        error_detail: ErrorDetail = "errorDetail",
        error: String = "error",
        aux: Aux = "aux",
    }
    /// Result that is meant for tools: the image of a build.
    Aux { id: String = "ID" }
    /// Transferred and total bytes.
    LineDetail { current: u64 = "current", total: u64 = "total" }
    /// Text of the error, and the exit code of a failed build step.
    ErrorDetail { code: u8 = "code", message: String = "message" }
    /// Response of `POST /commit`.
    Committed { id: String = "Id" }
    /// One line of `GET /containers/{id}/changes`: 0 for a modified file, 1 for an added one, 2 for a
    /// deleted one.
    FileChange { path: String = "Path", kind: u8 = "Kind" }
    /// A record of `BuildCache` in `GET /system/df`.
    CacheRecord {
        id: String = "ID",
        kind: String = "Type",
        description: String = "Description",
        in_use: bool = "InUse",
        shared: bool = "Shared",
        size: u64 = "Size",
        created: String = "CreatedAt",
        last_used: String = "LastUsedAt",
        usage_count: u64 = "UsageCount",
    }
}
whole! {
    /// Response of `POST /images/prune`.
    PruneReport { deleted: Option<Vec<RemovalLine>> = "ImagesDeleted", freed: u64 = "SpaceReclaimed" }
    /// Response of `POST /build/prune`.
    CachePruneReport { deleted: Option<Vec<String>> = "CachesDeleted", reclaimed: u64 = "SpaceReclaimed" }
    /// Response of `GET /images/{name}/json`.
    ImageInspect {
        id: String = "Id",
        tags: Vec<String> = "RepoTags",
        digests: Vec<String> = "RepoDigests",
        parent: String = "Parent",
        comment: String = "Comment",
        #[serde(skip_serializing_if = "Option::is_none")]
        created: Option<String> = "Created",
        docker_version: String = "DockerVersion",
        author: String = "Author",
        architecture: String = "Architecture",
        #[serde(skip_serializing_if = "String::is_empty")]
        variant: String = "Variant",
        os: String = "Os",
        size: u64 = "Size",
        #[serde(skip_serializing_if = "Option::is_none")]
        virtual_size: Option<u64> = "VirtualSize",
        graph_driver: GraphDriver = "GraphDriver",
        root_fs: RootFs = "RootFS",
        metadata: Metadata = "Metadata",
        #[serde(skip_serializing_if = "Option::is_none")]
        descriptor: Option<Descriptor> = "Descriptor",
        #[serde(skip_serializing_if = "Option::is_none")]
        manifests: Option<Vec<ManifestSummary>> = "Manifests",
        config: ImageConfig = "Config",
    }
    /// Defaults for containers of the image.
    ImageConfig {
        cmd: Option<Vec<String>> = "Cmd",
        entrypoint: Option<Vec<String>> = "Entrypoint",
        env: Option<Vec<String>> = "Env",
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        exposed: BTreeMap<String, Empty> = "ExposedPorts",
        #[serde(skip_serializing_if = "Option::is_none")]
        healthcheck: Option<super::task::HealthConfig> = "Healthcheck",
        labels: Option<Map> = "Labels",
        on_build: Option<Vec<String>> = "OnBuild",
        #[serde(skip_serializing_if = "Vec::is_empty")]
        shell: Vec<String> = "Shell",
        #[serde(skip_serializing_if = "String::is_empty")]
        stop_signal: String = "StopSignal",
        user: String = "User",
        volumes: Option<BTreeMap<String, Empty>> = "Volumes",
        working_dir: String = "WorkingDir",
    }
    /// Location of the root file system on the node.
    GraphDriver { data: Option<Map> = "Data", name: String = "Name" }
}

impl Line {
    /// Builds the last message of a failed pull or push.
    pub fn failed(message: String) -> Self {
        Self {
            error_detail: Some(ErrorDetail {
                code: None,
                message: Some(message.clone()),
            }),
            error: Some(message),
            ..Self::default()
        }
    }

    /// Returns the text of the error, if the message reports one.
    pub fn failure(&self) -> Option<&str> {
        [self.error_detail().message(), self.error()]
            .into_iter()
            .find(|text| !text.is_empty())
    }
}

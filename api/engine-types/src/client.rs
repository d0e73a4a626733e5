//! Types that exist in docker's client only: what it adds to the server's responses before `info`
//! and `version` print them with `--format`.

use super::{Unserved, answers};

answers! {
    /// Version and plugins of the client, in `docker info`.
    ClientInfo as "system.clientInfo" {
        debug: bool = "Debug" [always],
        platform: ClientPlatform = "Platform",
        version: String = "Version",
        api_version: String = "ApiVersion" named "APIVersion",
        default_api_version: String = "DefaultAPIVersion",
        git_commit: String = "GitCommit",
        go_version: String = "GoVersion",
        os: String = "Os",
        arch: String = "Arch",
        build_time: String = "BuildTime",
        context: String = "Context" [always],
        plugins: Vec<Unserved> = "Plugins" [always],
        warnings: Vec<String> = "Warnings" [always],
    }
    /// Name of the client's product.
    ClientPlatform as "system.platformInfo" { name: String = "Name" }
    /// Version of the client, in `docker version`.
    ClientVersion as "system.clientVersion" {
        platform: ClientPlatform = "Platform",
        version: String = "Version",
        api_version: String = "ApiVersion" named "APIVersion",
        default_api_version: String = "DefaultAPIVersion",
        git_commit: String = "GitCommit",
        go_version: String = "GoVersion",
        os: String = "Os",
        arch: String = "Arch",
        build_time: String = "BuildTime",
        context: String = "Context" [always],
    }
    /// `RegistryConfig` of `GET /info` in the order in which the client prints it.
    RegistryConfig as "registry.ServiceConfig" {
        foreign_layer_cidrs: Vec<Unserved> = "AllowNondistributableArtifactsCIDRs",
        foreign_layer_hosts: Vec<Unserved> = "AllowNondistributableArtifactsHostnames",
        insecure: Vec<Unserved> = "InsecureRegistryCIDRs" [always],
        indexes: Unserved = "IndexConfigs" [always],
        mirrors: Vec<String> = "Mirrors" [always],
    }
}

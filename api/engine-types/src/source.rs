//! Sources of stacks, and the tags that services follow.

use super::{model, whole, words};

words! {
    /// While its release is in progress or has failed, a source has the state of that release.
    SourceState {
        Waiting = "waiting",
        Building = "building",
        Deploying = "deploying",
        RollingBack = "rolling back",
        Current = "current",
        Failed = "failed",
        Retrying = "retrying",
        RolledBack = "rolled back",
        Paused = "paused",
        Pending = "pending",
    }
}

model! {
    /// Body of the requests that create and update a source. What is missing stays, and an empty text removes it.
    SourceRequest {
        address: String = "Address", login_secret: String = "LoginSecret", env_secret: String = "EnvSecret",
        registry_secret: String = "RegistrySecret", files: Vec<String> = "Files", profiles: Vec<String> = "Profiles",
        interval: u64 = "Interval", max_size: u64 = "MaxSize", known_hosts: String = "KnownHosts",
        login_for: Vec<String> = "LoginFor",
    }
}

whole! {
    /// Response of `GET /wsw/stacks/{name}/source`, and element of that of `GET /wsw/sources`. `Release` is the
    /// one that has `Commit`, or 0. `Drift` names the services that were changed by hand since.
    SourceSummary {
        stack: String = "Stack", address: String = "Address", state: SourceState = "State",
        commit: String = "Commit", since: String = "Since", release: u64 = "Release", error: String = "Error",
        drift: Vec<String> = "Drift", webhook: String = "Webhook",
        login_secret: String = "LoginSecret", env_secret: String = "EnvSecret",
        registry_secret: String = "RegistrySecret", files: Vec<String> = "Files", profiles: Vec<String> = "Profiles",
        interval: u64 = "Interval", max_size: u64 = "MaxSize", known_hosts: String = "KnownHosts",
        login_for: Vec<String> = "LoginFor", variables: Vec<String> = "Variables",
    }

    /// Response of `GET /wsw/services/{name}/image`. `Status` is a sentence.
    FollowedImage {
        name: String = "Name", is_asking: bool = "Asking", status: String = "Status", error: String = "Error",
    }
}

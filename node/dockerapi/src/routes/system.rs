//! `/_ping`, `/version`, `/info`, `/system/df`.

use crate::backend::Image;
use crate::call::{self, Call};
use crate::convert::layers::SharedLayers;
use crate::convert::{image, system};
use crate::error::{Answer, ApiError};
use axum::response::IntoResponse;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, PRAGMA};
use http::{HeaderName, HeaderValue, StatusCode};
use wsw_engine_types::image::ImageSummary;
use wsw_engine_types::system::{DiskUsage, Info};

/// `/_ping`: first request of the CLI. Describes the daemon in headers and must not be cached.
pub async fn ping(call: Call) -> Answer {
    let mut response = (StatusCode::OK, "OK").into_response();
    let headers = response.headers_mut();
    for (name, value) in [
        (CONTENT_TYPE, "text/plain; charset=utf-8"),
        (CACHE_CONTROL, "no-cache, no-store, must-revalidate"),
        (PRAGMA, "no-cache"),
        (HeaderName::from_static("docker-experimental"), "false"),
        (HeaderName::from_static("builder-version"), "2"),
        (
            HeaderName::from_static("swarm"),
            system::ping_header(&call.backend.local().swarm),
        ),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    Ok(response)
}

/// `GET /version`.
pub async fn version(call: Call) -> Answer {
    call::ok(&system::version(&call.backend.local()))
}

/// `GET /info`: works on every node, inside or outside a swarm. `probe` is for `wsw doctor`.
pub async fn info(call: Call) -> Answer {
    call.takes_stale()?;
    let (store, trouble) = match call.view().await {
        Ok(store) => (Some(store), None),
        Err(error) => (call.backend.known().await.ok(), Some(error.message)),
    };
    let warnings = call.backend.warnings(call.query.flag("probe")).await;
    let mut local = call.backend.local();
    local.description.problems.extend(warnings);
    let info = system::info(&local, store.as_ref(), trouble.as_deref());
    // Clients before 1.50 print a warning when these fields are missing.
    let bridged = (call.version.minor < 50).then_some(true);
    call::ok(&Info {
        bridge_iptables: bridged,
        bridge_ip6tables: bridged,
        ..info
    })
}

/// Valid values of the parameter `type`.
const USERS_OF_DISK: [&str; 4] = ["container", "image", "volume", "build-cache"];

/// `GET /system/df`: disk usage of all kinds of objects, or of those in `type`.
pub async fn disk_usage(call: Call) -> Answer {
    let named: Vec<&str> = call
        .query
        .0
        .iter()
        .filter(|(key, _)| key == "type")
        .map(|(_, value)| value.as_str())
        .collect();
    if let Some(unknown) = named.iter().find(|kind| !USERS_OF_DISK.contains(kind)) {
        return Err(ApiError::invalid(format!("unknown object type: {unknown}")));
    }
    let wanted = |kind: &str| named.is_empty() || named.contains(&kind);
    let images = call.backend.images().await?;
    let containers = super::containers::summaries(&call, &images, true).await;
    let users = |digest: &str| {
        containers
            .iter()
            .filter(|container| container.image_id.as_deref() == Some(digest))
            .count() as i64
    };
    let sizes = call.backend.image_layer_sizes().await;
    let shared = SharedLayers::new(&images, &sizes);
    let used = |found: &Image| ImageSummary {
        containers: Some(users(&found.digest)),
        shared_size: Some(shared.size_in(found)),
        ..image::summary(found, call.version.minor, |_| true)
    };
    let size: u64 = images.iter().map(|image| image.size).sum();
    call::ok(&DiskUsage {
        layers_size: Some(size.saturating_sub(shared.repeated())),
        images: wanted("image").then(|| images.iter().map(used).collect()),
        volumes: if wanted("volume") {
            Some(super::volumes::measured(&call).await)
        } else {
            None
        },
        build_cache: if wanted("build-cache") {
            Some(super::build::cache(&call).await)
        } else {
            None
        },
        containers: if wanted("container") {
            Some(containers)
        } else {
            None
        },
    })
}

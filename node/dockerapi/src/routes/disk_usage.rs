//! `GET /system/df`: disk usage of all kinds of objects, or of those in `type`.
//!
//! Owns: the sums that Docker's client leaves to the daemon from API 1.52 on.

use crate::backend::Image;
use crate::call::{self, Call};
use crate::convert::image;
use crate::convert::layers::SharedLayers;
use crate::error::{Answer, ApiError};
use serde::Serialize;
use serde_json::{Value, json};
use wsw_engine_types::image::ImageSummary;
use wsw_engine_types::system::DiskUsage;

/// Valid values of the parameter `type`.
const USERS_OF_DISK: [&str; 4] = ["container", "image", "volume", "build-cache"];

pub async fn show(call: Call) -> Answer {
    let usage = measure(&call).await?;
    if !call.version.has(52) {
        return call::ok(&usage);
    }
    let is_verbose = call.query.flag("verbose");
    let size = |bytes: i64| u64::try_from(bytes).unwrap_or_default();
    let mut images = sums(usage.images.as_deref(), is_verbose, |it| {
        let own = size(it.size.unwrap_or_default() - it.shared_size.unwrap_or_default());
        (own, it.containers > Some(0))
    });
    if let Some(images) = &mut images {
        // Shared layers count once here, and for no image above.
        images["TotalSize"] = json!(usage.layers_size);
    }
    let containers = sums(usage.containers.as_deref(), is_verbose, |it| {
        let is_active = matches!(it.state(), "running" | "paused" | "restarting");
        (size(it.size_rw.unwrap_or_default()), is_active)
    });
    let volumes = sums(usage.volumes.as_deref(), is_verbose, |it| {
        let usage = it.usage();
        (size(usage.size.unwrap_or_default()), usage.users > Some(0))
    });
    let mut cache = sums(usage.build_cache.as_deref(), is_verbose, |it| {
        (it.size(), it.in_use())
    });
    if let Some(cache) = &mut cache {
        let records = usage.build_cache.iter().flatten();
        let unused = records.filter(|it| !it.in_use() && !it.shared());
        cache["Reclaimable"] = json!(unused.map(|it| it.size()).sum::<u64>());
    }
    // Only a client that asks for details is known to need no older fields.
    let mut answer = if is_verbose { json!({}) } else { json!(usage) };
    for (name, sums) in [
        ("ImageUsage", images),
        ("ContainerUsage", containers),
        ("VolumeUsage", volumes),
        ("BuildCacheUsage", cache),
    ] {
        if let Some(sums) = sums {
            answer[name] = sums;
        }
    }
    call::ok(&answer)
}

/// Adds up the objects of one kind. `weigh` returns the size of one, and whether it is in use.
fn sums<T: Serialize>(
    items: Option<&[T]>,
    is_verbose: bool,
    weigh: impl Fn(&T) -> (u64, bool),
) -> Option<Value> {
    let items = items?;
    let (mut active, mut total, mut reclaimable) = (0_u64, 0, 0);
    for (bytes, is_active) in items.iter().map(weigh) {
        active += u64::from(is_active);
        total += bytes;
        reclaimable += if is_active { 0 } else { bytes };
    }
    let mut sums = json!({"ActiveCount": active, "TotalCount": items.len(), "TotalSize": total, "Reclaimable": reclaimable});
    if is_verbose {
        sums["Items"] = json!(items);
    }
    Some(sums)
}

async fn measure(call: &Call) -> Result<DiskUsage, ApiError> {
    let named: Vec<&str> = call.query.all("type").collect();
    if let Some(unknown) = named.iter().find(|kind| !USERS_OF_DISK.contains(kind)) {
        return Err(ApiError::invalid(format!("unknown object type: {unknown}")));
    }
    let wanted = |kind: &str| named.is_empty() || named.contains(&kind);
    let images = call.backend.images().await?;
    let containers = super::containers::summaries(call, &images, true).await;
    let users = |digest: &str| {
        containers
            .iter()
            .filter(|it| it.image_id() == digest)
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
    let cache = super::build_cache::records(call).await;
    let steps = cache
        .iter()
        .filter(|it| !it.shared() && it.kind() == "regular");
    let of_steps: u64 = steps.map(|it| it.size()).sum();
    let stored = call
        .backend
        .image_disk_usage()
        .await
        .map(|it| it.saturating_sub(of_steps));
    Ok(DiskUsage {
        layers_size: Some(
            size.saturating_sub(shared.repeated())
                .max(stored.unwrap_or_default()),
        ),
        images: wanted("image").then(|| images.iter().map(used).collect()),
        volumes: match wanted("volume") {
            true => Some(super::volumes::measured(call).await),
            false => None,
        },
        build_cache: wanted("build-cache").then_some(cache),
        containers: wanted("container").then_some(containers),
    })
}

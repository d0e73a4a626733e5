//! Opens the Wasm executor: shims' directories, cgroups, sandbox check, shims of a previous
//! daemon process.

use super::bundle::Bundles;
use super::services::Services;
use super::shim::{self, Cgroups, HOMES, Pool, Settings, SharedDialer};
use super::{PREPARING, Wasm};
use crate::config::Config;
use crate::image_uses::ImageUses;
use crate::mounts::Mounts;
use crate::stores::Stores;
use std::sync::Arc;
use tokio::sync::Semaphore;
use wsw_api::runtime::Result;
use wsw_api::shim::Confinement;
use wsw_archive::files;
use wsw_shim_common::users::User;

pub(super) async fn open(config: &Config, stores: &Stores) -> Result<Arc<Wasm>> {
    let boot = crate::clock::boot_id();
    let user = stores.users.shim;
    let (confinement, cgroups) = probe(stores).await?;
    let isolation = isolation(&confinement, user, cgroups.as_ref());
    tracing::info!(isolation, "Wasm isolation");
    let pool = Pool::open(Settings {
        binary: stores.binary.clone(),
        user,
        directory: stores.wasm.clone(),
        logs: stores.logs.clone(),
        code: stores.code.clone(),
        cgroups,
        confinement,
        engine_key: config.engine.key.clone(),
        capacity: config.shim_capacity,
        boot: boot.clone(),
        dialer: SharedDialer::default(),
    })?;
    pool.reconnect().await;
    tracing::debug!(node = ?config.node, ?user, "Wasm executor opened");
    Ok(Arc::new_cyclic(|me| Wasm {
        images: stores.images.clone(),
        image_uses: ImageUses::default(),
        bundles: Bundles::open(stores.wasm.join(HOMES), user),
        pool,
        swarm_stores: Default::default(),
        services: Services::default(),
        volumes: stores.volumes.clone(),
        mounts: Mounts::new(
            stores.volumes.clone(),
            stores.paths.clone(),
            stores.payloads.clone(),
            user,
        )
        .with_roots(stores.roots.clone()),
        preparing: Semaphore::new(PREPARING),
        logs: stores.logs.clone(),
        isolation,
        boot,
        me: me.clone(),
    }))
}

/// Determines which parts of the sandbox and which cgroups this machine supports.
async fn probe(stores: &Stores) -> Result<(Confinement, Option<Cgroups>)> {
    let binary = stores.binary.clone();
    let user = stores.users.shim;
    let code = stores.code.clone();
    let directory = stores.wasm.clone();
    let id = stores.id.clone();
    files::blocking(move || {
        let confinement = shim::check(&binary, user, &code);
        let is_root = rustix::process::geteuid().is_root();
        let cgroups = is_root.then(|| Cgroups::open(&directory, &id)).flatten();
        (confinement, cgroups)
    })
    .await
}

/// Isolation of Wasm tasks as `node inspect` shows it: only what is in effect.
fn isolation(confinement: &Confinement, user: Option<User>, cgroups: Option<&Cgroups>) -> String {
    let own = user.map(|_| "user");
    let group = cgroups
        .filter(|groups| groups.has_memory())
        .map(|_| "cgroup");
    let parts = own
        .into_iter()
        .chain(confinement.parts())
        .chain(group)
        .collect::<Vec<_>>();
    if parts.is_empty() {
        "process only".into()
    } else {
        parts.join(", ")
    }
}

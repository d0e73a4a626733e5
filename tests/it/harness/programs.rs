//! Images of real programs from Debian packages, with the layers of `scripts/programs`.
//!
//! Owns: `shop/nginx`, `shop/redis` and `shop/postgres`, each above the small file system of
//! `eon01/infinite`.

use super::containers::{config, docker_save, system};
use super::{Prerequisite, cache};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

fn directory() -> PathBuf {
    cache().expect("HOME is set").join("programs")
}

/// Prerequisite of tests that use [`program_images`].
pub fn programs() -> Prerequisite<'static> {
    Prerequisite::Path(directory(), "run scripts/programs")
}

/// Writes the images to files.
pub fn program_images(to: &Path) -> [PathBuf; 3] {
    // nginx answers its last requests on SIGQUIT, and postgres refuses to run as root.
    let nginx = json!({"Cmd": ["nginx", "-g", "daemon off;"], "StopSignal": "SIGQUIT"});
    let redis = json!({"Cmd": ["redis-server"]});
    let postgres = json!({"User": "web", "StopSignal": "SIGINT"});
    [("nginx", nginx), ("redis", redis), ("postgres", postgres)]
        .map(|(name, settings)| image(to, name, settings))
}

fn image(to: &Path, name: &str, mut settings: Value) -> PathBuf {
    settings["Env"] = json!(["PATH=/usr/sbin:/usr/bin:/bin"]);
    let packed = std::fs::read(directory().join(format!("{name}.tar")));
    let program = packed.expect("scripts/programs has packed it");
    let layers = [system(), program];
    let config = config(&layers, &settings);
    let file = to.join(format!("{name}.tar"));
    let archive = docker_save(&format!("shop/{name}:latest"), &layers, &config);
    std::fs::write(&file, archive).expect("the directory is writable");
    file
}

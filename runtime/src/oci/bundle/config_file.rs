//! Place of the runtime spec of one container.
//!
//! Owns: keeping a spec whose environment has secrets off the disk. It is written beside the task's
//! secrets, in memory, and mounted on the bundle's `config.json`.
//! Invariant: the mount goes with the others in the bundle, the file with the task's secrets.

use super::CONFIG;
use crate::executor::TaskRequest;
use crate::payloads::Payloads;
use serde_json::Value;
use std::fs;
use std::path::Path;
use wsw_api::runtime::{Error, Result};

/// Writes the spec that the shim reads. Blocking.
pub(crate) fn write(
    payloads: &Payloads,
    request: &TaskRequest,
    bundle: &Path,
    spec: &Value,
) -> Result<()> {
    if request.secret_env.is_empty() {
        return super::write_config(bundle, spec);
    }
    let folder = payloads.private(request.task)?;
    super::write_config(&folder, spec)?;
    let place = bundle.join(CONFIG);
    fs::write(&place, b"")
        .and_then(|()| Ok(rustix::mount::mount_bind(folder.join(CONFIG), &place)?))
        .map_err(|e| Error::io(format_args!("mount {}", place.display()), &e))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oci::bundle::{read_config, rootfs};
    use crate::payloads::tests::{exec_root, request};
    use serde_json::json;
    use wsw_api::payload::PayloadData;
    use wsw_api::spec::ContainerSpec;
    use wsw_test_support::prerequisites::Prerequisite;

    #[test]
    fn variables_with_secrets_are_in_memory_only() {
        wsw_test_support::require!(Prerequisite::Root);
        let (memory, bundle) = (exec_root(), tempfile::tempdir().unwrap());
        let payloads = Payloads::new(memory.path());
        let mut request = request(ContainerSpec::default(), &[]);
        request.secret_env = vec![PayloadData::new(b"KEY=hidden".to_vec())];
        let spec = json!({"env": ["KEY=hidden"]});
        let written = write(&payloads, &request, bundle.path(), &spec);
        let read = read_config(bundle.path());
        // Before the checks: the folder cannot be removed with a mount in it.
        rootfs::unmount(bundle.path()).unwrap();
        written.unwrap();
        assert_eq!(read.unwrap(), spec);
        assert!(fs::read(bundle.path().join(CONFIG)).unwrap().is_empty());
        payloads.remove(request.task).unwrap();
        assert!(!payloads.has(request.task));
    }
}

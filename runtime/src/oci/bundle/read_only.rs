//! Makes the mounts below a read-only bind mount read-only, for a runtime without the option `rro`.
//!
//! A private mount gets a read-only copy as its source ([`super::mounts`]). One that follows the node
//! cannot: its copy would receive the mounts of all later tasks. So the daemon changes the mounts in the
//! container's own namespace, after the runtime has created it.
//! Invariant: the container's program starts only when that has succeeded.

use super::Bundles;
use crate::container_files::open_of_process;
use crate::kernel;
use crate::oci::bundle::config_file;
use rustix::fs::OFlags;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use wsw_api::TaskId;
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;

/// File in the bundle with the targets of these mounts.
const TARGETS: &str = "read-only.json";

/// Notes a mount for [`complete`]. Blocking.
pub(super) fn note(bundle: &Path, target: &str) -> Result<()> {
    let mut targets: Vec<String> = super::read(&bundle.join(TARGETS)).unwrap_or_default();
    targets.push(wsw_api::mount::clean(target));
    super::write(bundle, TARGETS, &targets)
}

/// Protects the noted mounts of a container that is created and not started.
pub(crate) async fn complete(bundles: &Bundles, task: TaskId) -> Result<()> {
    let bundle = bundles.path(task);
    if let Ok(false) = bundle.join(TARGETS).try_exists() {
        return Ok(());
    }
    let pid = bundles.pid(task);
    let protected = files::blocking(move || protect(&bundle, task, pid)).await?;
    protected.map_err(|error| {
        Error::Unsupported(format!(
            "cannot make the mounts below a read-only bind mount read-only: {error}; use the propagation rprivate, or a runtime with the mount option rro"
        ))
    })
}

fn protect(bundle: &Path, task: TaskId, pid: u32) -> io::Result<()> {
    let noted: Vec<PathBuf> = super::read(&bundle.join(TARGETS)).ok_or(ErrorKind::InvalidData)?;
    let targets = config_file::read_targets(bundle).map_err(io::Error::other)?;
    let open = |file| open_of_process(pid, task, file, OFlags::RDONLY).map_err(io::Error::other);
    let mut table = Vec::new();
    File::from(open("mountinfo")?).read_to_end(&mut table)?;
    let points = kernel::points(&table);
    kernel::in_mount_namespace(open("ns/mnt")?.as_fd(), || {
        // The runtime has followed the links of the image.
        let noted = noted.iter().map(std::fs::canonicalize);
        let noted = noted.collect::<io::Result<BTreeSet<_>>>()?;
        // A target that is missing lies under a later mount.
        let targets = targets.iter().filter_map(|path| path.canonicalize().ok());
        let targets: BTreeSet<PathBuf> = targets.collect();
        if let Some(missing) = noted.iter().find(|target| !points.contains(target)) {
            let why = format!("nothing is mounted on {}", missing.display());
            return Err(io::Error::other(why));
        }
        for point in below(&points, &noted, &targets) {
            // One call for a whole tree also reaches the mounts that others hide.
            let has_own = targets
                .iter()
                .any(|it| it != point && it.starts_with(point));
            make_read_only(point, !has_own)?;
        }
        Ok(())
    })
}

/// Selects the mount points that came with a noted mount: those whose closest target is a noted one.
fn below<'a>(
    points: &'a [PathBuf],
    noted: &BTreeSet<PathBuf>,
    targets: &BTreeSet<PathBuf>,
) -> Vec<&'a Path> {
    let is_noted = |point: &&Path| {
        let closest = point.ancestors().find(|path| targets.contains(*path));
        closest.is_some_and(|target| noted.contains(target))
    };
    points.iter().map(AsRef::as_ref).filter(is_noted).collect()
}

fn make_read_only(point: &Path, deep: bool) -> io::Result<()> {
    let done = kernel::open_source(point).and_then(|it| kernel::make_read_only(it.as_fd(), deep));
    done.or_else(|error| match error.kind() {
        // Another mount hides it, or it was unmounted meanwhile.
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::InvalidInput => Ok(()),
        _ => Err(io::Error::other(format!("{}: {error}", point.display()))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_of_the_container_inside_a_read_only_one_stays_as_it_is() {
        let points = ["/", "/host", "/host/a", "/host/v", "/host/v/b", "/hosts"].map(PathBuf::from);
        let targets = ["/host", "/host/v", "/hosts"].map(PathBuf::from).into();
        let found = below(&points, &["/host".into()].into(), &targets);
        assert_eq!(found, ["/host", "/host/a"].map(Path::new));
    }
}

//! Mounts of a container (binds, volumes, tmpfs, secrets, configs) as entries of the runtime spec.
//!
//! Owns: Docker's checks and options. The runtime does the mounting, in the container's mount
//! namespace. The subpath of a volume is mounted at `<bundle>/m/<i>` first: another container
//! could replace it by a symbolic link before the runtime looks it up. So is a private read-only source
//! for a runtime that cannot protect the mounts below it. [`super::held_paths`] protects the paths of the node.
//! Invariants: a volume is marked as used before anything refers to it; no container starts with a
//! writable mount below a read-only one, unless its settings ask for that.
//! Never: removes what a source contains.

use crate::executor::TaskRequest;
use crate::kernel;
use crate::mounts::source::{self, Source};
use crate::mounts::{DIRECTORY, NodePaths, Roots};
use crate::oci::bundle::{entries, read_only};
use crate::oci::{bundle, copy};
use crate::payloads::PayloadDirectory;
use crate::volumes::{Kind, Volumes, own_name};
use oci_spec::runtime as oci;
use rustix::mount::MountPropagationFlags;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use wsw_api::mount::{DEFAULT_TMPFS_MODE, Propagation, clean};
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::{BindOptions, Mount, MountKind};
use wsw_api::standalone::{MountOptions, tmpfs_options};

/// Inputs for a container's mounts.
pub(crate) struct MountInputs<'a> {
    pub volumes: &'a Volumes,
    pub request: &'a TaskRequest,
    pub bundle: &'a Path,
    /// Copies the image's files into empty volumes.
    pub fills: bool,
    /// The container is about to start; otherwise it is only being created.
    pub starts: bool,
    /// Asks whether the runtime can make all mounts below a source read-only.
    pub has_rro: &'a dyn Fn() -> bool,
    pub roots: &'a Roots,
    pub paths: &'a NodePaths,
}

/// Returns the mounts of a task in the order of its spec, then those of other containers
/// (`donated`), then the volumes that its image declares. Each target has one mount: the first.
pub(crate) fn list(request: &TaskRequest, donated: &[Mount], declared: &[String]) -> Vec<Mount> {
    let mut all = request.spec.container.mounts.clone();
    for mount in all.iter_mut().filter(|mount| mount.kind == MountKind::Bind) {
        let more = request
            .host()
            .and_then(|host| host.mount_options.get(&mount.target));
        if let Some(mode) = more.and_then(MountOptions::stated_propagation) {
            mount.bind.get_or_insert_default().propagation = mode;
        }
    }
    let images = request.host().map(|host| host.image_mounts.as_slice());
    let images = images.unwrap_or_default();
    let implied = declared.iter().map(|target| Mount {
        kind: MountKind::Volume,
        target: target.clone(),
        ..Mount::default()
    });
    for mount in donated.iter().cloned().chain(implied) {
        let is_taken = all.iter().any(|own| same(&own.target, &mount.target))
            || images.iter().any(|own| same(&own.target, &mount.target));
        if !is_taken {
            all.push(mount);
        }
    }
    all
}

/// Returns the binds and volumes among a container's mounts as another container can have them: its
/// own volumes by their names.
pub(crate) fn to_donate(request: &TaskRequest, mounts: &[Mount]) -> Vec<Mount> {
    let lasting = mounts.iter().filter(|mount| mount.kind != MountKind::Tmpfs);
    lasting
        .map(|mount| {
            let mut mount = mount.clone();
            if mount.kind == MountKind::Volume && mount.source.is_empty() {
                mount.source = own_name(crate::task_volume::origin(request, &mount), &mount.target);
            }
            mount
        })
        .collect()
}

/// Converts the mounts of a task to entries of the runtime spec. Blocking.
pub(crate) fn find(inputs: &MountInputs<'_>, mounts: &[Mount]) -> Result<Vec<oci::Mount>> {
    let found = mounts
        .iter()
        .enumerate()
        .map(|(index, mount)| inputs.one(index, mount))
        .collect::<Result<Vec<_>>>();
    // The volumes of a standalone container stay when a start fails.
    if found.is_err() && inputs.request.standalone.is_none() {
        inputs.volumes.abandon(inputs.request.task)?;
    }
    found
}

/// Returns a read-only mount for each secret and config. The runtime follows links in the image
/// within its root only.
pub(crate) fn payloads(directories: &[PayloadDirectory]) -> Vec<oci::Mount> {
    let files = directories.iter().flat_map(|directory| &directory.files);
    files
        .map(|(target, source)| entries::bind(target, source, &["bind", "ro", "rprivate"]))
        .collect()
}

fn same(one: &str, other: &str) -> bool {
    clean(one) == clean(other)
}

impl MountInputs<'_> {
    /// Options of a mount that only standalone containers have.
    fn more(&self, mount: &Mount) -> Option<&MountOptions> {
        self.request.host()?.mount_options.get(&mount.target)
    }

    /// Returns true for a bind mount that is `rslave` without saying so. That of a service never is,
    /// because a propagation needs a grant there.
    fn follows_node(&self, mount: &Mount) -> bool {
        let is_stated = self.more(mount).and_then(MountOptions::stated_propagation);
        self.request.standalone.is_some()
            && is_stated.is_none()
            && self
                .roots
                .data()
                .is_some_and(|root| mount.follows_node(root))
    }

    fn one(&self, index: usize, mount: &Mount) -> Result<oci::Mount> {
        match mount.kind {
            MountKind::Bind => {
                let mut options = mount.bind.unwrap_or_default();
                let path = Path::new(&mount.source);
                let opened = self.of_node(mount, path, options.create_mountpoint)?;
                check_source(path, options.propagation)?;
                // As in Docker, it stays private on a node whose mounts do not propagate.
                if self.follows_node(mount) && check_source(path, Propagation::Rslave).is_ok() {
                    options.propagation = Propagation::Rslave;
                }
                self.bind(index, mount, (path, opened.as_ref()), options, &[])
            }
            MountKind::Volume => self.volume(index, mount),
            MountKind::Tmpfs => tmpfs(mount, self.more(mount)),
        }
    }

    /// Checks a path of the node, and opens it if a user could replace it.
    fn of_node(&self, mount: &Mount, path: &Path, create: bool) -> Result<Option<Source>> {
        self.paths.keeping_data(self.request, path, || {
            let opened = source::guarded(path, self.paths.take(self.request, mount, path))?;
            if opened.is_none() {
                source::exists(path, create)?;
            }
            Ok(opened)
        })
    }

    fn volume(&self, index: usize, mount: &Mount) -> Result<oci::Mount> {
        let options = mount.volume.clone().unwrap_or_default();
        let (volume, kind) = crate::task_volume::take(self.volumes, self.request, mount)?;
        self.volumes
            .activate(&volume, &kind, self.request.standalone.is_some())?;
        let mut binding = BindOptions::default();
        let mut opened = None;
        let directory = match &kind {
            Kind::Bind {
                device, recursive, ..
            } => {
                binding.non_recursive = !recursive;
                opened = self.of_node(mount, device, false)?;
                device
            }
            Kind::Plain | Kind::Tmpfs { .. } | Kind::External(_) | Kind::Plugin(_) => {
                &volume.mountpoint
            }
        };
        let mut path = directory.join(&options.subpath);
        let opened = opened.map_or_else(|| kernel::open_source(directory), |it| Ok(it.fd));
        if let Ok(opened) = &opened {
            source::create_subpath(Path::new(&wsw_archive::proc_path(opened.as_fd())), &options);
        }
        let source = match source::in_volume(&volume.name, (directory, opened), &options.subpath) {
            // Another container may make the subpath before this one starts.
            Err(Error::Invalid(_)) if !self.starts => {
                return self.bind(index, mount, (&path, None), binding, &[]);
            }
            source => source?,
        };
        let keeps_files = !matches!(kind, Kind::Tmpfs { .. }) && !kind.is_read_only();
        if self.fills && keeps_files && !options.no_copy && source.is_directory() {
            let (root, target) = (self.bundle.join(bundle::ROOT), &mount.target);
            copy::fill(&root, Path::new(target), source.fd.as_fd())
                .map_err(|e| Error::io(format_args!("fill the volume for {target}"), &e))?;
        }
        if !options.subpath.is_empty() {
            binding.non_recursive = true;
            path = self.bundle.join(DIRECTORY).join(index.to_string());
            let tree = kernel::clone_tree(source.fd.as_fd(), false);
            tree.and_then(|tree| hold(&source, &tree, &path))
                .map_err(|e| {
                    Error::io(
                        format_args!("mount {} of volume {}", options.subpath, volume.name),
                        &e,
                    )
                })?;
        }
        self.bind(
            index,
            mount,
            (path.components().as_path(), Some(&source)),
            binding,
            &kind.flags(),
        )
    }

    /// Binds a source, which is open if a user could replace its path. `flags` are those of a volume.
    fn bind(
        &self,
        index: usize,
        mount: &Mount,
        (path, opened): (&Path, Option<&Source>),
        options: BindOptions,
        flags: &[&str],
    ) -> Result<oci::Mount> {
        let read_only = mount.read_only || flags.contains(&"ro");
        let propagation = options.propagation.as_str();
        let (kind, propagation) = if options.non_recursive {
            // For crun a recursive propagation makes the mount recursive, too.
            ("bind", propagation.trim_start_matches('r'))
        } else {
            ("rbind", propagation)
        };
        let mut words = vec![kind, if read_only { "ro" } else { "rw" }, propagation];
        words.extend(flags.iter().copied().filter(|flag| *flag != "ro"));
        let mut path = path.to_owned();
        let is_directory = opened.map_or_else(|| path.is_dir(), Source::is_directory);
        let is_deep = !options.non_recursive && !options.read_only_non_recursive && is_directory;
        if self.starts && read_only && is_deep {
            if !kernel::has_recursive_read_only() {
                refuse_mounts_below(&path, options)?;
            } else if (self.has_rro)() {
                words.push("rro");
            } else if options.propagation.is_private() {
                let copy = self.bundle.join(DIRECTORY).join(index.to_string());
                let source =
                    opened.map_or_else(|| kernel::open_source(&path), |it| it.fd.try_clone());
                source
                    .and_then(|source| self.copy_read_only(&source, &copy))
                    .map_err(|e| {
                        Error::io(format_args!("mount {} read-only", path.display()), &e)
                    })?;
                path = copy;
            } else {
                read_only::note(self.bundle, &mount.target)?;
            }
        }
        Ok(entries::bind(&mount.target, path, &words))
    }

    /// Mounts a read-only copy of a directory and of the mounts below it.
    fn copy_read_only(&self, source: &OwnedFd, mount_point: &Path) -> io::Result<()> {
        let tree = self.roots.clone_tree(source.as_fd(), true)?;
        kernel::isolate(tree.as_fd())?;
        kernel::make_read_only(tree.as_fd(), true)?;
        std::fs::create_dir_all(mount_point)?;
        kernel::attach(tree.as_fd(), mount_point)
    }
}

/// Refuses a read-only source with mounts below it, on a kernel that cannot protect them.
fn refuse_mounts_below(path: &Path, options: BindOptions) -> Result<()> {
    let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let has_mounts = kernel::mounted_below(&real).iter().any(|it| *it != real);
    if has_mounts || options.read_only_force_recursive {
        let why = format!(
            "the mounts below {} can be read-only with Linux 5.12 or newer; set bind-recursive to disabled or writable",
            path.display()
        );
        return Err(source::invalid("bind", why));
    }
    Ok(())
}

/// Makes a directory or a file in the bundle, on which a source can be mounted.
pub(super) fn make_mount_point(source: &Source, mount_point: &Path) -> io::Result<()> {
    if source.is_directory() {
        return std::fs::create_dir_all(mount_point);
    }
    std::fs::create_dir_all(mount_point.parent().unwrap_or(mount_point))?;
    std::fs::File::create_new(mount_point).map(drop)
}

/// Mounts the detached copy of a source at a path in the bundle.
fn hold(source: &Source, tree: &OwnedFd, mount_point: &Path) -> io::Result<()> {
    make_mount_point(source, mount_point)?;
    // Unmounting a shared copy would unmount the node's own mounts. Linux before 5.12 changes only attached ones.
    if kernel::has_recursive_read_only() {
        kernel::isolate(tree.as_fd())?;
    }
    kernel::attach(tree.as_fd(), mount_point)?;
    let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
    Ok(rustix::mount::mount_change(mount_point, private)?)
}

/// Checks that a source can pass on mounts as its container wants them.
fn check_source(path: &Path, propagation: Propagation) -> Result<()> {
    if propagation.is_private() {
        return Ok(());
    }
    let propagation = propagation.as_str();
    let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let peers = kernel::peers_of(&real);
    let needed = if propagation.ends_with("shared") {
        "a shared"
    } else {
        "a shared or slave"
    };
    if peers.shared || peers.slave && propagation.ends_with("slave") {
        return Ok(());
    }
    // Error text of moby.
    Err(Error::Invalid(format!(
        "path {} is mounted on {} but it is not {needed} mount",
        path.display(),
        peers.point.display()
    )))
}

fn tmpfs(mount: &Mount, more: Option<&MountOptions>) -> Result<oci::Mount> {
    let options = mount.tmpfs.unwrap_or_default();
    let mut words = Vec::new();
    let given = more.map(|more| more.tmpfs.as_slice()).unwrap_or_default();
    let has_mode = given.iter().any(|word| word.starts_with("mode="));
    if !has_mode {
        let mode = match options.mode {
            0 => DEFAULT_TMPFS_MODE,
            mode => mode,
        };
        words.push(format!("mode={mode:o}"));
    }
    if options.size_bytes > 0 {
        words.push(format!("size={}", options.size_bytes));
    }
    words.extend(given.iter().cloned());
    words.push(if mount.read_only { "ro" } else { "rw" }.into());
    let words = tmpfs_options(&words).map_err(|why| source::invalid("tmpfs", why))?;
    Ok(entries::mount(&mount.target, "tmpfs", "tmpfs", &words))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payloads::{Payloads, Readers, tests};
    use crate::process_spec::tests::standalone;
    use serde_json::json;
    use wsw_api::spec::ContainerSpec;
    use wsw_api::standalone::{HostOptions, read_bind, read_tmpfs};

    fn volume(source: &str, target: &str) -> Mount {
        Mount {
            kind: MountKind::Volume,
            source: source.into(),
            target: target.into(),
            ..Mount::default()
        }
    }

    #[test]
    fn own_mounts_precede_donated_and_declared_ones() {
        let container = ContainerSpec {
            mounts: vec![volume("own", "/a")],
            ..ContainerSpec::default()
        };
        let request = standalone(container, HostOptions::default());
        let donated = [volume("theirs", "/a/"), volume("theirs", "/b")];
        let declared = ["/b".to_owned(), "/c".to_owned()];
        let all = list(&request, &donated, &declared);
        let pairs: Vec<_> = all
            .iter()
            .map(|mount| (mount.source.as_str(), mount.target.as_str()))
            .collect();
        assert_eq!(pairs, [("own", "/a"), ("theirs", "/b"), ("", "/c")]);
        let names = to_donate(&request, &all);
        assert_eq!(names[2].source, own_name(request.task, "/c"));
    }

    #[test]
    fn binds_and_tmpfs_have_dockers_options() {
        let dir = tempfile::tempdir().unwrap();
        let directory = dir.path().to_str().unwrap();
        let (bind, bind_more) = read_bind(&format!("{directory}:/data:private")).unwrap();
        let (tmpfs, tmpfs_more) = read_tmpfs("/run", "exec,mode=700").unwrap();
        let host = HostOptions {
            mount_options: [
                ("/data".to_owned(), bind_more),
                ("/run".to_owned(), tmpfs_more),
            ]
            .into(),
            ..HostOptions::default()
        };
        let container = ContainerSpec {
            mounts: vec![bind, tmpfs],
            ..ContainerSpec::default()
        };
        let request = standalone(container, host);
        let volumes = Volumes::open(dir.path().join("volumes"), 0o711).unwrap();
        let inputs = MountInputs {
            volumes: &volumes,
            request: &request,
            bundle: dir.path(),
            fills: true,
            starts: true,
            has_rro: &|| true,
            roots: &Roots::default(),
            paths: &NodePaths::new(dir.path(), &volumes),
        };
        let found = json!(find(&inputs, &list(&request, &[], &[])).unwrap());
        assert_eq!(found[0]["options"], json!(["rbind", "rw", "private"]));
        assert_eq!(
            found[1]["options"],
            json!(["nosuid", "nodev", "exec", "mode=700", "rw"])
        );
        let missing = Mount {
            source: format!("{directory}/nosuch"),
            target: "/x".into(),
            ..Mount::default()
        };
        let error = find(&inputs, &[missing]).unwrap_err().to_string();
        assert!(error.contains("bind source path does not exist"), "{error}");
    }

    #[test]
    fn secrets_and_configs_are_read_only_mounts() {
        let dir = tests::exec_root();
        let given = [
            (tests::secret("key"), &b"hidden"[..]),
            (tests::config("/etc/app.conf"), b"hidden"),
        ];
        let request = tests::request(ContainerSpec::default(), &given);
        let directories = Payloads::new(dir.path())
            .write(&request, Readers::Shim(None))
            .unwrap();
        let mounts = json!(payloads(&directories));
        let mounts = mounts.as_array().unwrap();
        let targets = mounts.iter().map(|mount| &mount["destination"]);
        assert_eq!(
            targets.collect::<Vec<_>>(),
            ["/etc/app.conf", "/run/secrets/key"]
        );
        for mount in mounts {
            assert_eq!(mount["options"], json!(["bind", "ro", "rprivate"]));
            assert!(!mount.to_string().contains("hidden"));
            let source = mount["source"].as_str().unwrap();
            assert_eq!(std::fs::read(source).unwrap(), b"hidden");
        }
    }
}

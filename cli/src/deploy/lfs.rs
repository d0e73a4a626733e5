//! Finds the pointers of Git LFS that a source's checkout has in place of files.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::translate::{Source, Stack};
use crate::{
    compose::project::{Project, entries},
    image::build::context::Context,
};

/// A pointer is smaller than this, and begins with the address of its format.
const POINTER_BYTES: u64 = 1_024;
const POINTER_START: &[u8] = b"version https://git-lfs.";

/// Refuses a project that would give a pointer to a build or a task. Others may stay in the repository.
pub(super) fn refuse_pointers(project: &Project, stack: &Stack) -> Result<(), String> {
    let in_builds = stack.builds.iter().filter_map(|build| match &build.source {
        Source::Directory {
            path,
            dockerfile,
            is_inline,
        } => {
            // The build reports a context that cannot be opened.
            let context = Context::of_project(path, dockerfile, *is_inline).ok()?;
            find(Path::new(path), &|inside| context.ignores(inside))
        }
        Source::Files(path, _) | Source::Followed(path, _) => find(path, &|_| false),
        Source::Repository { .. } => None,
    });
    let payloads = ["secrets", "configs"]
        .into_iter()
        .flat_map(|section| entries(&project.model[section]))
        .filter_map(|(_, payload)| payload["file"].as_str().map(Path::new));
    let paths = stack.paths.iter().map(|it| it.local.as_path());
    let in_paths = payloads.chain(paths).filter_map(|it| find(it, &|_| false));

    in_builds.chain(in_paths).next().map_or(Ok(()), |pointer| {
        Err(format!(
            "{} is kept in Git LFS, which a source does not load; commit the file itself, or leave it out of builds and mounts",
            super::shown(&pointer, &project.directory)
        ))
    })
}

/// Returns the first pointer in a directory, or the path itself if it is one.
fn find(top: &Path, is_ignored: &dyn Fn(&Path) -> bool) -> Option<PathBuf> {
    let mut next = vec![(top.to_owned(), top.metadata().ok()?)];
    while let Some((path, status)) = next.pop() {
        if status.is_dir() {
            let below = fs::read_dir(&path).into_iter().flatten().flatten();
            next.extend(below.filter_map(|it| Some((it.path(), it.metadata().ok()?))));
        } else if status.is_file()
            && status.len() < POINTER_BYTES
            && !path.strip_prefix(top).is_ok_and(is_ignored)
            && fs::read(&path).is_ok_and(|it| it.starts_with(POINTER_START))
        {
            return Some(path);
        }
    }
    None
}

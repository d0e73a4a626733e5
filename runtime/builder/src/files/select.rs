//! Sources of a copy: a name, possibly with wildcards, and the files that it means.
//!
//! Owns: wildcards (`*`, `?`, `[a-z]`, `**`), the part that `--parents` keeps, and the exclusion of
//! files (`--exclude`).

use crate::Error;
use crate::glob::{Glob, has_wildcards, unescaped};
use crate::ignore::IgnoreFile;
use rustix::io::Errno;
use wsw_archive::{Node, Root, path};

/// Files that match one name with wildcards.
const MAX_MATCHES: usize = 100_000;
/// Directories within each other.
pub(super) const MAX_DEPTH: usize = 512;

/// One file or directory that is copied, opened.
#[derive(Debug)]
pub(crate) struct CopySource {
    /// Path below the top of its tree, without a slash at its begin.
    pub path: String,
    /// Path below the target with `--parents`.
    pub kept_path: String,
    pub node: Node,
}

/// Everything that one source means. Files are opened one by one: a pattern may match more than a
/// process can have open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Selection {
    paths: Vec<String>,
    /// Part in front of the paths that `--parents` does not keep.
    pivot: String,
}

impl Selection {
    /// Opens the files in the order of their names.
    pub(crate) fn open<'a>(
        &'a self,
        tree: &'a Root,
    ) -> impl Iterator<Item = Result<CopySource, Error>> + 'a {
        self.paths.iter().map(|path| {
            let node = tree.find(path);
            let kept = path.strip_prefix(&self.pivot).unwrap_or(path);
            Ok(CopySource {
                path: path.clone(),
                kept_path: kept.trim_start_matches('/').to_owned(),
                node: node.map_err(|error| missing(path, error))?,
            })
        })
    }
}

/// Opens the one file or directory with this name, in which wildcards have no meaning.
pub(crate) fn single(tree: &Root, name: &str) -> Result<CopySource, Error> {
    Ok(CopySource {
        path: name.to_owned(),
        kept_path: String::new(),
        node: tree.find(name).map_err(|error| missing(name, error))?,
    })
}

/// Finds the files of a source. Wildcards may match nothing, but the directory in front of them has
/// to exist. Only with `--parents` does `**` match several levels.
pub(crate) fn select(tree: &Root, source: &str, keeps_parents: bool) -> Result<Selection, Error> {
    let (kept_from, source) = pivot(source);
    let cleaned = path::clean(&format!("/{source}"));
    let name = cleaned.trim_start_matches('/');
    if !has_wildcards(name) {
        let name = unescaped(name);
        tree.find(&name).map_err(|error| missing(&name, error))?;
        return Ok(Selection {
            paths: vec![name],
            pivot: kept_from,
        });
    }
    let bad = |_| Error::Failed(format!("syntax error in pattern: {source}"));
    // Go negates a class with `^` only.
    let mut pattern = name.replace("[!", "[\\!");
    while !keeps_parents && pattern.contains("**") {
        pattern = pattern.replace("**", "*");
    }
    let glob = Glob::path(&pattern).map_err(bad)?;
    // Directories that cannot match are not read: the walk begins below the part without wildcards.
    let fixed = name.split('/').take_while(|part| !has_wildcards(part));
    let fixed: Vec<String> = fixed.map(unescaped).collect();
    let start = fixed.join("/");
    let levels = match pattern.contains("**") {
        true => MAX_DEPTH,
        false => name.split('/').count() - fixed.len(),
    };
    let mut found = Vec::new();
    match tree.find(&start) {
        Ok(node) => matching(&node, &start, &glob, levels, &mut found)?,
        Err(Errno::NOENT) if keeps_parents => {}
        Err(error) => return Err(missing(&start, error)),
    }
    Ok(Selection {
        paths: found,
        pivot: kept_from,
    })
}

/// Part in front of `/./`, which `--parents` does not keep.
fn pivot(source: &str) -> (String, String) {
    match source.split_once("/./") {
        Some((front, rest)) => {
            let front = path::clean(&format!("/{front}"));
            let front = front.trim_start_matches('/').to_owned();
            let whole = format!("{front}/{rest}");
            (front, whole)
        }
        None => (String::new(), source.to_owned()),
    }
}

fn missing(name: &str, error: Errno) -> Error {
    match error {
        Errno::NOENT | Errno::NOTDIR => Error::Failed(format!(
            "file not found in build context or excluded by .dockerignore: stat {name}: file does not exist"
        )),
        error => super::at("stat", name, error),
    }
}

fn matching(
    directory: &Node,
    directory_path: &str,
    glob: &Glob,
    levels: usize,
    found: &mut Vec<String>,
) -> Result<(), Error> {
    if levels == 0 || !directory.is_directory() {
        return Ok(());
    }
    let failed = |error| super::at("open", directory_path, error);
    for name in directory.names().map_err(failed)? {
        let text = name.to_string_lossy();
        let full = match directory_path {
            "" => text.clone().into_owned(),
            directory_path => format!("{directory_path}/{text}"),
        };
        if glob.matches(&full) {
            if found.len() == MAX_MATCHES {
                return Err(Error::Failed(format!(
                    "more than {MAX_MATCHES} files match"
                )));
            }
            found.push(full);
            // A directory is copied with its content.
            continue;
        }
        let Ok(inner) = directory.entry(&name) else {
            continue;
        };
        matching(&inner, &full, glob, levels - 1, found)?;
    }
    Ok(())
}

/// Returns true if a file below a source is left out, with all of its content. An excluded directory
/// stays if exceptions may bring back a part of it.
pub(super) fn is_left_out(exclude: &IgnoreFile, path: &str, node: &Node) -> bool {
    if node.is_directory() {
        exclude.excludes_content(path)
    } else {
        exclude.excludes(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn names(tree: &Root, source: &str) -> Vec<String> {
        select(tree, source, true).unwrap().paths
    }

    #[test]
    fn finds_files_by_name_and_wildcard() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a.go", "b.go", "x/y/c.go", "x/d.txt", "star*"] {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, name).unwrap();
        }
        let tree = Root::open(dir.path()).unwrap();
        assert_eq!(names(&tree, "./a.go"), ["a.go"]);
        assert_eq!(names(&tree, "*.go"), ["a.go", "b.go"]);
        assert_eq!(names(&tree, "**/*.go"), ["a.go", "b.go", "x/y/c.go"]);
        assert_eq!(names(&tree, "/x/*"), ["x/d.txt", "x/y"]);
        assert_eq!(names(&tree, "star\\*"), ["star*"]);
        assert_eq!(names(&tree, "."), [""]);
        assert_eq!(names(&tree, "../../a.go"), ["a.go"]);
        for missing in ["nothing", "nothing/*.rs", "a.go/x"] {
            let error = select(&tree, missing, false).unwrap_err().to_string();
            assert!(error.contains("file not found in build context"), "{error}");
        }
    }

    #[test]
    fn keeps_parents_behind_the_pivot() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("x/y")).unwrap();
        fs::write(dir.path().join("x/y/z"), "").unwrap();
        let tree = Root::open(dir.path()).unwrap();
        let kept = |source| {
            let selection = select(&tree, source, true).unwrap();
            let file = selection.open(&tree).next().unwrap();
            file.unwrap().kept_path
        };
        assert_eq!(kept("x/y/z"), "x/y/z");
        assert_eq!(kept("x/./y/z"), "y/z");
        assert_eq!(kept("./x/./y/*"), "y/z");
    }

    #[test]
    fn links_cannot_leave_the_tree() {
        let dir = tempfile::tempdir().unwrap();
        let context = dir.path().join("context");
        fs::create_dir(&context).unwrap();
        fs::write(dir.path().join("secret"), "").unwrap();
        std::os::unix::fs::symlink("../secret", context.join("a")).unwrap();
        std::os::unix::fs::symlink(dir.path().join("secret"), context.join("b")).unwrap();
        let tree = Root::open(&context).unwrap();
        assert!(select(&tree, "a", false).is_err() && select(&tree, "b", false).is_err());
    }
}

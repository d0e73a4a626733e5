//! Finds the Wasm module in an image of file system layers.
//!
//! Owns: the order of layers, whiteouts and links. The names of all entries are read first, then
//! the one file is extracted.
//! Invariant: links are resolved only inside the image. Never: extracts any other file.

use crate::archive::{self, ArchiveKind, Kind};
use crate::staging::{StagedFile, StagingArea};
use std::collections::BTreeMap;
use wsw_api::runtime::{Error, Result};

const WHITEOUT: &str = ".wh.";
const OPAQUE: &str = ".wh..wh..opq";
/// Names remembered for all layers together. A Wasm image has a handful, a whole system 100,000.
pub(crate) const MAX_NAMES: usize = 200_000;
/// Total length of those names and of link targets.
const MAX_NAME_BYTES: usize = 64 << 20;
/// Links followed on the way to one file, as in the kernel.
const MAX_LINKS: usize = 40;
/// The only function that is run: the start of a command.
const START: &str = "_start";

/// State of a path after the layers read so far.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Entry {
    /// Regular file with the index of its layer.
    File(usize),
    Link(String),
    Directory,
}

pub(crate) type Tree = BTreeMap<String, Entry>;

/// Returns the path of the module and its extracted file. `program` is the image's entry point;
/// without one, the image must have exactly one `.wasm` file.
pub(crate) fn find_module(
    area: &mut StagingArea,
    layers: &[StagedFile],
    program: Option<&str>,
    working_dir: &str,
) -> Result<(String, StagedFile)> {
    let wanted = program
        .map(|program| entry_point_path(program, working_dir))
        .transpose()?;
    let (mut tree, mut bytes) = (Tree::new(), 0);
    for (at, layer) in layers.iter().enumerate() {
        in_layer(
            layer,
            add_names(area.layer(layer)?, at, &mut tree, &mut bytes),
        )?;
    }
    let (path, (file, layer)) = match wanted {
        Some(path) => {
            let found = resolve(&tree, &path)?;
            (path, found)
        }
        None => {
            let path = only_module(&tree)?;
            let found = resolve(&tree, &path)?;
            (path, found)
        }
    };
    let holder = layers
        .get(layer)
        .ok_or_else(|| Error::Invalid(format!("layer {layer} is missing")))?;
    extract(area, holder, &file).map(|staged| (path, staged))
}

/// Returns the only `.wasm` file of an image without an entry point.
fn only_module(tree: &Tree) -> Result<String> {
    let mut files = tree
        .iter()
        .filter(|(path, entry)| matches!(entry, Entry::File(_)) && path.ends_with(".wasm"))
        .map(|(path, _)| path);
    match (files.next(), files.next()) {
        (Some(only), None) => Ok(only.clone()),
        (None, _) => Err(Error::Invalid(
            "it has no entry point and no .wasm file".into(),
        )),
        (Some(one), Some(two)) => Err(Error::Invalid(format!(
            "it has no entry point and several .wasm files (/{one}, /{two}); set one"
        ))),
    }
}

/// Returns the path of the entry point in the layers. In `path#function`, the function must be the
/// start of a command.
pub(crate) fn entry_point_path(program: &str, working_dir: &str) -> Result<String> {
    let (path, function) = program.split_once('#').unwrap_or((program, START));
    if !function.is_empty() && function != START {
        return Err(Error::Unsupported(format!(
            "its entry point {program:?} names the function {function:?}; only {START:?}, the start of a command, is run"
        )));
    }
    let absolute = if path.starts_with('/') {
        path.to_owned()
    } else {
        format!("{working_dir}/{path}")
    };
    normalize("", &absolute)
        .filter(|path| !path.is_empty())
        .ok_or_else(|| {
            Error::Invalid(format!(
                "its entry point {program:?} leads out of the image"
            ))
        })
}

/// Resolves `path` against `directory` as text. The parent of the root is the root itself, as in a
/// container.
pub(crate) fn normalize(directory: &str, path: &str) -> Option<String> {
    let mut parts = if path.starts_with('/') {
        Vec::new()
    } else {
        directory
            .split('/')
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>()
    };
    for part in path
        .split('/')
        .filter(|part| !part.is_empty() && *part != ".")
    {
        match part {
            ".." => drop(parts.pop()),
            part if part.contains('\0') => return None,
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

/// Follows links, including those of parent directories, to a file. Returns its path and layer.
pub(crate) fn resolve(tree: &Tree, path: &str) -> Result<(String, usize)> {
    let mut path = path.to_owned();
    'links: for _ in 0..MAX_LINKS {
        // Replace the first prefix that is a link by its target, then start again.
        let ends = path
            .match_indices('/')
            .map(|(at, _)| at)
            .chain([path.len()])
            .collect::<Vec<_>>();
        for end in ends {
            let (head, rest) = path.split_at(end);
            if let Some(Entry::Link(target)) = tree.get(head) {
                let directory = head.rsplit_once('/').map_or("", |(directory, _)| directory);
                let broken = || Error::Invalid(format!("the link /{head} leads nowhere"));
                path = normalize(
                    "",
                    &format!("{}{rest}", normalize(directory, target).ok_or_else(broken)?),
                )
                .ok_or_else(broken)?;
                continue 'links;
            }
        }
        return match tree.get(&path) {
            Some(Entry::File(layer)) => Ok((path, *layer)),
            Some(Entry::Directory | Entry::Link(_)) => Err(Error::Invalid(format!(
                "its entry point /{path} is a directory"
            ))),
            None => Err(Error::Invalid(format!(
                "its entry point /{path} is in none of its layers"
            ))),
        };
    }
    Err(Error::Invalid(format!(
        "its entry point /{path} is a link that leads in a circle"
    )))
}

/// Adds the names of one layer to the tree. Whiteouts hide files of lower layers, wherever they are
/// in their own layer's archive.
pub(crate) fn add_names(
    layer: impl std::io::Read,
    at: usize,
    tree: &mut Tree,
    bytes: &mut usize,
) -> Result<()> {
    let mut upper = Tree::new();
    archive::walk(layer, ArchiveKind::Layer, |name, kind, _, _| {
        let path = archive::relative(name.trim_start_matches('/'))?;
        let (directory, file) = path.rsplit_once('/').unwrap_or(("", &path));
        if file == OPAQUE {
            remove_below(tree, directory);
            return Ok(());
        }
        if let Some(hidden) = file.strip_prefix(WHITEOUT) {
            let hidden = if directory.is_empty() {
                hidden.to_owned()
            } else {
                format!("{directory}/{hidden}")
            };
            tree.remove(&hidden);
            remove_below(tree, &hidden);
            return Ok(());
        }
        *bytes += path.len()
            + if let Kind::Symlink(to) | Kind::HardLink(to) = &kind {
                to.len()
            } else {
                0
            };
        if tree.len() + upper.len() >= MAX_NAMES || *bytes > MAX_NAME_BYTES {
            return Err(Error::Invalid(format!(
                "more than {MAX_NAMES} files, or {} MiB of names, in its layers",
                MAX_NAME_BYTES >> 20
            )));
        }
        let entry = match kind {
            Kind::File => Entry::File(at),
            Kind::Symlink(target) => Entry::Link(target),
            Kind::HardLink(target) => Entry::Link(format!(
                "/{}",
                archive::relative(target.trim_start_matches('/'))?
            )),
            Kind::Directory => Entry::Directory,
        };
        upper.insert(path, entry);
        Ok(())
    })?;
    // A file that replaces a directory hides the directory's content.
    for path in upper
        .iter()
        .filter(|(_, entry)| **entry != Entry::Directory)
        .map(|(path, _)| path)
    {
        remove_below(tree, path);
    }
    tree.extend(upper);
    Ok(())
}

/// Extracts one file of a layer. If the name occurs several times, the last entry is used.
fn extract(area: &mut StagingArea, layer: &StagedFile, wanted: &str) -> Result<StagedFile> {
    let mut found = None;
    let reader = area.layer(layer)?;
    let walked = archive::walk(reader, ArchiveKind::Layer, |name, kind, content, size| {
        if matches!(kind, Kind::File) && archive::relative(name.trim_start_matches('/'))? == wanted
        {
            let staged = area.stage(content)?;
            if staged.size != size {
                return Err(archive::truncated());
            }
            found = Some(staged);
        }
        Ok(())
    });
    in_layer(layer, walked)?;
    found.ok_or_else(|| {
        Error::Invalid(format!(
            "its entry point /{wanted} is in none of its layers"
        ))
    })
}

fn in_layer(layer: &StagedFile, done: Result<()>) -> Result<()> {
    done.map_err(|error| match error {
        Error::Invalid(text) => Error::Invalid(format!("layer {}: {text}", layer.digest)),
        other => other,
    })
}

/// Removes everything below a directory. Uses a range of the tree, because one layer may have 100,000
/// whiteouts.
fn remove_below(tree: &mut Tree, directory: &str) {
    if directory.is_empty() {
        return tree.clear();
    }
    let prefix = format!("{directory}/");
    let below = tree
        .range(prefix.clone()..)
        .take_while(|(name, _)| name.starts_with(&prefix))
        .map(|(name, _)| name.clone())
        .collect::<Vec<_>>();
    below.iter().for_each(|name| drop(tree.remove(name)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_links_inside_the_image() {
        let link = |target: &str| Entry::Link(target.into());
        let tree = Tree::from([
            ("usr/lib/app.wasm".into(), Entry::File(1)),
            ("lib".into(), link("usr/lib")),
            ("app".into(), link("/lib/app.wasm")),
            ("deep/up".into(), link("../../../../app")),
            ("round".into(), link("round")),
            ("gone".into(), link("/etc/passwd")),
            ("directory".into(), Entry::Directory),
        ]);
        for path in ["app", "lib/app.wasm", "deep/up", "usr/lib/app.wasm"] {
            assert_eq!(
                resolve(&tree, path),
                Ok(("usr/lib/app.wasm".into(), 1)),
                "{path}"
            );
        }
        for (path, wanted) in [
            ("round", "in a circle"),
            ("gone", "/etc/passwd is in none"),
            ("directory", "is a directory"),
            ("nosuch", "is in none"),
        ] {
            assert!(
                resolve(&tree, path)
                    .unwrap_err()
                    .to_string()
                    .contains(wanted),
                "{path}"
            );
        }
    }

    #[test]
    fn accepts_entry_points_that_name_the_start_function() {
        assert_eq!(
            entry_point_path("app.wasm", "/srv").unwrap(),
            "srv/app.wasm"
        );
        assert_eq!(
            entry_point_path("/a/../b.wasm#_start", "").unwrap(),
            "b.wasm"
        );
        assert!(
            entry_point_path("/b.wasm#other", "")
                .unwrap_err()
                .to_string()
                .contains("\"other\"")
        );
        assert!(entry_point_path("/", "").is_err());
    }
}

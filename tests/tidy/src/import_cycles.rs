//! Import cycles between the files of a crate: such files can only be understood together.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Crates without import cycles.
const CRATES: [&str; 2] = ["manager", "node/net"];

/// Source code by module path.
type Modules = BTreeMap<Vec<String>, String>;

/// Reads the modules below a folder, without their unit tests and comments.
fn read(folder: &Path, parent: &[String], modules: &mut Modules) {
    for entry in std::fs::read_dir(folder).expect("readable").flatten() {
        let path = entry.path();
        let stem = path.file_stem().expect("a name").to_string_lossy();
        let mut module = parent.to_vec();
        if !matches!(&*stem, "mod" | "lib") {
            module.push(stem.into_owned());
        }
        if path.is_dir() {
            read(&path, &module, modules);
            continue;
        }
        let text = std::fs::read_to_string(&path).expect("text");
        let code = text.split("#[cfg(test)]\nmod tests {").take(1);
        let lines = code.flat_map(str::lines);
        let lines = lines.filter(|line| !line.trim_start().starts_with("//"));
        modules.insert(module, lines.collect::<Vec<_>>().join("\n"));
    }
}

/// Expands `a::{b, c::{d, e}}` into `a::b`, `a::c::d` and `a::c::e`.
fn expand(tree: &str) -> Vec<String> {
    let (mut prefixes, mut paths, mut path) = (Vec::new(), Vec::new(), String::new());
    for character in tree.chars().chain([',']).filter(|c| !c.is_whitespace()) {
        match character {
            '{' => prefixes.push(std::mem::take(&mut path)),
            ',' | '}' => {
                paths.push(prefixes.concat() + &std::mem::take(&mut path));
                if character == '}' {
                    prefixes.pop();
                }
            }
            _ => path.push(character),
        }
    }
    paths
}

/// Finds the other module of the crate that a path refers to.
fn resolve(path: &str, module: &[String], modules: &Modules) -> Option<Vec<String>> {
    let mut target = module.to_vec();
    for (place, part) in path.split("::").enumerate() {
        match part {
            "crate" => target.clear(),
            "super" => drop(target.pop()),
            "self" => {}
            name => target.push(name.to_owned()),
        }
        if !target.is_empty() && !modules.contains_key(&target) {
            target.pop();
            // A path that starts with an unknown name belongs to another crate.
            target.truncate(if place == 0 { 0 } else { target.len() });
            break;
        }
    }
    (!target.is_empty() && target != module).then_some(target)
}

#[test]
fn files_have_no_import_cycles() {
    for name in CRATES {
        let mut modules = Modules::new();
        let source = crate::root().join(name);
        read(&source.join("src"), &[], &mut modules);
        let mut imports: BTreeMap<&Vec<String>, BTreeSet<Vec<String>>> = BTreeMap::new();
        for (module, code) in modules.iter().filter(|(module, _)| !module.is_empty()) {
            let uses = code.split("use ").skip(1);
            let uses = uses.filter_map(|rest| rest.split(';').next());
            let words = code.split(|c: char| !(c.is_alphanumeric() || "_:".contains(c)));
            let inline = words.filter(|word| word.starts_with("crate::"));
            let paths = uses.flat_map(expand).chain(inline.map(str::to_owned));
            let others = paths.filter_map(|path| resolve(&path, module, &modules));
            imports.insert(module, others.collect());
        }
        // A module without imports among the remaining ones is in no cycle.
        while let Some(free) = imports.iter().find_map(|(module, others)| {
            let is_free = !others.iter().any(|other| imports.contains_key(other));
            is_free.then_some(*module)
        }) {
            imports.remove(free);
        }
        assert!(imports.is_empty(), "cycles in {name}: {imports:#?}");
    }
}

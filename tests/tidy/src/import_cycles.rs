//! Import cycles between the modules of a crate: such modules can only be understood together.
//!
//! Test code does not count. A name that `lib.rs` re-exports belongs to the module that it comes
//! from; what `lib.rs` defines itself is one more module. The parsing relies on rustfmt's layout.

use crate::{files, none};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Crates in which the rule holds for single files, too.
const STRICT: [&str; 2] = ["manager/src", "node/net/src"];

/// Path of a module; empty for the crate's root.
type Module = Vec<String>;
/// For each module, the modules that it imports and where it does so.
type Graph = BTreeMap<Module, BTreeMap<Module, BTreeSet<String>>>;

struct Source {
    file: String,
    /// Numbered lines without comments and test code. A `use` declaration is one line.
    lines: Vec<(usize, String)>,
}

/// The rest of a line that declares an item with this keyword.
fn declared<'a>(line: &'a str, keyword: &str) -> Option<&'a str> {
    let item = match line.strip_prefix("pub") {
        Some(rest) => {
            rest.split_once(if rest.starts_with('(') { ") " } else { " " })?
                .1
        }
        None => line,
    };
    item.strip_prefix(keyword)?.strip_prefix(' ')
}

fn product_lines(text: &str) -> Vec<(usize, String)> {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut rest = (1..)
        .zip(text.lines())
        .filter(|(_, line)| !line.trim().starts_with("//"));
    let mut lines = Vec::new();
    while let Some((number, line)) = rest.next() {
        let mut code = line.trim().to_owned();
        if code == "#![cfg(test)]" {
            break;
        }
        if code == "#[cfg(test)]" || code.starts_with("#[cfg(all(test,") {
            let last = rest.find(|(_, next)| {
                indent(next) == indent(line) && next.ends_with([';', ',', '}', '{'])
            });
            if last.is_some_and(|(_, last)| last.ends_with('{')) {
                rest.find(|(_, next)| {
                    indent(next) == indent(line) && matches!(next.trim(), "}" | "};")
                });
            }
            continue;
        }
        while declared(&code, "use").is_some()
            && code.ends_with(['{', ','])
            && let Some((_, next)) = rest.next()
        {
            code.push_str(next.trim());
        }
        lines.push((number, code));
    }
    lines
}

/// Expands `a::{b, c::{d as e}};` into `a::b` and `a::c::d`, each with the name that it gets.
fn expand(tree: &str) -> Vec<(String, String)> {
    let (mut prefixes, mut paths) = (Vec::new(), Vec::new());
    for piece in tree.split_inclusive(['{', '}', ',', ';']) {
        let text = piece.trim_end_matches(['{', '}', ',', ';']).trim();
        if piece.ends_with('{') {
            prefixes.push(text);
        } else if let Some(path) = text.split_whitespace().next() {
            let name = text.rsplit([' ', ':']).next().unwrap_or(text);
            paths.push((prefixes.concat() + path, name.to_owned()));
        }
        if piece.ends_with('}') {
            prefixes.pop();
        }
    }
    paths
}

struct Crate {
    modules: BTreeMap<Module, Source>,
    /// Paths of the names that the root imports.
    reexports: BTreeMap<String, String>,
}

impl Crate {
    /// Follows the `mod` declarations from the root file in `directory`.
    fn read(directory: &str, texts: &BTreeMap<String, String>) -> Self {
        let mut modules = BTreeMap::new();
        let mut pending = vec![Module::new()];
        while let Some(module) = pending.pop() {
            let stem = [&[directory.to_owned()], &module[..]].concat().join("/");
            let (file, text) = [".rs", "/mod.rs", "/lib.rs", "/main.rs"]
                .iter()
                .find_map(|end| texts.get_key_value(&format!("{stem}{end}")))
                .unwrap_or_else(|| panic!("{stem}: no file"));
            let (file, lines) = (file.clone(), product_lines(text));
            let children = lines
                .iter()
                .filter_map(|(_, line)| declared(line, "mod")?.strip_suffix(';'));
            pending.extend(children.map(|child| [&module[..], &[child.to_owned()]].concat()));
            modules.insert(module, Source { file, lines });
        }
        let root = modules[&Module::new()].lines.iter();
        let imports = root
            .filter_map(|(_, line)| declared(line, "use"))
            .flat_map(expand);
        let reexports: BTreeMap<_, _> = imports.map(|(path, name)| (name, path)).collect();
        assert!(
            !reexports.contains_key("*"),
            "{directory}: re-export by name, since `*` hides cycles"
        );
        Self { modules, reexports }
    }

    /// The module that a path in `module` refers to. Paths into other crates give `module` or none.
    fn resolve(&self, path: &str, module: &[String]) -> Option<Module> {
        let mut target = module.to_vec();
        for part in path.split("::") {
            match part {
                "crate" => target.clear(),
                "super" => drop(target.pop()),
                "self" => {}
                name => target.push(name.to_owned()),
            }
            if !self.modules.contains_key(&target) {
                target.pop();
                return match self.reexports.get(part) {
                    Some(origin) if target.is_empty() && !module.is_empty() => {
                        self.resolve(origin, &[]).filter(|found| !found.is_empty())
                    }
                    _ => Some(target),
                };
            }
        }
        Some(target)
    }

    /// Imports between modules, whose paths are cut to `depth`.
    fn imports(&self, depth: usize) -> Graph {
        let cut = |module: &Module| module.iter().take(depth).cloned().collect::<Module>();
        let mut graph = Graph::new();
        for (module, Source { file, lines }) in &self.modules {
            // Within an inline module, `super` is the file itself.
            let has_inline = lines
                .iter()
                .any(|(_, line)| declared(line, "mod").is_some_and(|rest| rest.ends_with('{')));
            for (number, line) in lines {
                for path in self.paths(line, module) {
                    if let Some(target) = self.resolve(&path, module)
                        && cut(&target) != cut(module)
                        && !(has_inline && module.len() == 1 && path.starts_with("super::"))
                    {
                        let locations = graph.entry(cut(module)).or_default().entry(cut(&target));
                        locations
                            .or_default()
                            .insert(format!("{file}:{number}: {path}"));
                    }
                }
            }
        }
        graph
    }

    /// The paths in a line. The root depends only on those of its imports that its own code uses.
    fn paths(&self, line: &str, module: &[String]) -> Vec<String> {
        let code = line.split('"').step_by(2);
        let words =
            code.flat_map(|code| code.split(|c: char| !(c.is_alphanumeric() || "_:".contains(c))));
        match (declared(line, "use"), module) {
            (Some(_), []) => Vec::new(),
            (Some(tree), _) => expand(tree).into_iter().map(|(path, _)| path).collect(),
            (None, []) if declared(line, "mod").is_none() => words
                .filter_map(|word| {
                    let origin = self.reexports.get(word.split("::").next()?).cloned();
                    origin.or_else(|| word.contains("::").then(|| word.to_owned()))
                })
                .collect(),
            (None, _) if !line.contains("::") => Vec::new(),
            (None, _) => words
                .filter(|word| word.starts_with("crate::") || word.starts_with("super::"))
                .map(str::to_owned)
                .collect(),
        }
    }
}

/// The shortest chain of imports, including both ends.
fn chain<'a>(graph: &'a Graph, from: &'a Module, to: &Module) -> Option<Vec<&'a Module>> {
    let mut seen = BTreeSet::new();
    let mut pending = VecDeque::from([vec![from]]);
    while let Some(chain) = pending.pop_front() {
        let last = *chain.last()?;
        if last == to {
            return Some(chain);
        }
        let next = graph.get(last).into_iter().flat_map(BTreeMap::keys);
        pending.extend(
            next.filter(|next| seen.insert(*next))
                .map(|next| [&chain[..], &[next]].concat()),
        );
    }
    None
}

/// Describes cycles, shortest first. Each time the step with the fewest imports is taken out of the
/// graph, so that removing those imports leaves no cycle.
fn cycles(mut graph: Graph) -> Vec<String> {
    let name = |module: &Module| {
        if module.is_empty() {
            "crate".to_owned()
        } else {
            module.join("::")
        }
    };
    let mut found = Vec::new();
    loop {
        let edges = graph
            .iter()
            .flat_map(|(from, targets)| targets.keys().map(move |to| (from, to)));
        let cycles =
            edges.filter_map(|(from, to)| Some([vec![from], chain(&graph, to, from)?].concat()));
        let Some(cycle) = cycles.min_by_key(Vec::len) else {
            return found;
        };
        let names: Vec<String> = cycle.iter().copied().map(name).collect();
        let mut text = names.join(" -> ");
        let locations = |step: &[&Module]| &graph[step[0]][step[1]];
        let weakest = cycle
            .windows(2)
            .min_by_key(|step| locations(step).len())
            .expect("a step");
        for step in cycle.windows(2) {
            let (locations, shown) = (locations(step), locations(weakest).len());
            text.extend(
                locations
                    .iter()
                    .take(shown)
                    .map(|location| format!("\n    {location}")),
            );
            if locations.len() > shown {
                text += &format!(" (and {} more)", locations.len() - shown);
            }
        }
        found.push(text);
        let (from, to) = (weakest[0].clone(), weakest[1].clone());
        graph.entry(from).or_default().remove(&to);
    }
}

#[test]
fn modules_have_no_import_cycles() {
    let texts = files(|name| name.ends_with(".rs")).into_iter().collect();
    let mut offences = Vec::new();
    for (manifest, _) in crate::product_manifests() {
        let directory = manifest.replace("Cargo.toml", "src");
        let depth = if STRICT.contains(&&*directory) {
            usize::MAX
        } else {
            1
        };
        let cycles = cycles(Crate::read(&directory, &texts).imports(depth));
        offences.extend(cycles.iter().map(|cycle| format!("{directory}: {cycle}")));
    }
    none("import cycles", &offences);
}

#[test]
fn cycles_pass_reexports_but_not_test_code() {
    let texts = [
        (
            "src/lib.rs",
            "mod a;\nmod b;\nmod c;\npub use a::{\n    A as First,\n};",
        ),
        ("src/a.rs", "mod inner;\nuse crate::c::C;"),
        ("src/a/inner.rs", "type B = super::super::b::B;"),
        ("src/b.rs", "use crate::First;"),
        (
            "src/c.rs",
            "#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}",
        ),
    ];
    let texts = texts.map(|(file, text)| (file.to_owned(), text.to_owned()));
    assert_eq!(
        cycles(Crate::read("src", &texts.into()).imports(1)),
        ["a -> b -> a\n    src/a/inner.rs:1: super::super::b::B\n    src/b.rs:1: crate::First"]
    );
}

//! Finds modules of a crate that use each other.
//!
//! Only sibling modules, called neighbours here, are compared, and each one includes its
//! submodules. So a module may use its submodules, and they may use it. The imports in
//! [`EXCEPTIONS`] are ignored.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use super::tree::Tree;
use crate::source::Source;

/// Names of a module and of those that contain it, from the root of the crate.
type Path = Vec<String>;

/// Module that uses a neighbour, and that neighbour.
type Use = (Path, Path);

/// Files below `crates`, each with a module that it may use although that closes a cycle. The
/// migration and the separate roles are built on the rest of their crates, which call them only
/// here.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("control/consensus/src/group/opening.rs", "migration"),
    ("control/consensus/src/log.rs", "migration"),
    ("control/consensus/src/recovery/recover.rs", "migration"),
    ("kvfs/src/commands/config_show.rs", "roles"),
    ("kvfs/src/variables.rs", "roles"),
];

/// Finds modules that use each other, also indirectly.
pub fn check(tree: &Tree) -> Vec<Finding> {
    let mut crates: BTreeMap<&str, BTreeMap<Path, &Source>> = BTreeMap::new();
    for source in &tree.sources {
        if let Some((name, module)) = module(&source.path) {
            crates.entry(name).or_default().insert(module, source);
        }
    }
    crates.values().flat_map(in_crate).collect()
}

fn in_crate(modules: &BTreeMap<Path, &Source>) -> Vec<Finding> {
    let mut uses: BTreeMap<Use, (&str, usize)> = BTreeMap::new();
    for (module, source) in modules {
        for (line, name) in source.imports().into_iter().chain(source.paths()) {
            let neighbours = resolve(modules, module, &name)
                .and_then(|used| neighbours(module, &used))
                .filter(|(user, used)| user != used && !is_exception(&source.path, used));
            if let Some(neighbours) = neighbours {
                uses.entry(neighbours).or_insert((&source.path, line));
            }
        }
    }

    let cyclic = uses
        .iter()
        .filter(|((user, used), _)| reaches(&uses, used, user));
    let finding = |((user, used), (file, line)): (&Use, &(&str, usize))| {
        let (user, used) = (user.join("::"), used.join("::"));
        let what = format!("modules `{user}` and `{used}` use each other");
        let remedy = "Move what both need to a third module, or the shared part to one of them.";
        Finding::error(file, *line, what, remedy)
    };
    cyclic.map(finding).collect()
}

fn is_exception(file: &str, used: &Path) -> bool {
    let file = file.trim_start_matches("crates/");
    EXCEPTIONS
        .iter()
        .any(|&(user, module)| user == file && used == &[module])
}

/// Returns the crate and the module of a source file, if it belongs to a library or to `main.rs`.
fn module(path: &str) -> Option<(&str, Path)> {
    let (name, file) = path.strip_prefix("crates/")?.split_once("/src/")?;
    let module = file.strip_suffix(".rs")?;
    let mut module: Path = module.split('/').map(String::from).collect();
    if ["lib", "main", "mod"].contains(&module.last()?.as_str()) {
        module.pop();
    }
    let binary = module.first().is_some_and(|first| first == "bin");
    (!binary).then_some((name, module))
}

/// Returns the module that defines the item which `module` refers to as `name`. If the named module
/// only imports the item, follows that import.
fn resolve(modules: &BTreeMap<Path, &Source>, module: &Path, name: &str) -> Option<Path> {
    let (found, item) = locate(modules, module, name)?;
    let ending = format!("::{}", item.unwrap_or_default());
    let imports = modules.get(&found).map(|source| source.imports());
    let mut imports = imports.unwrap_or_default().into_iter();
    let imported = imports.find(|(_, import)| import.ends_with(&ending));
    let origin = imported.and_then(|(_, import)| Some(locate(modules, &found, &import)?.0));
    Some(origin.unwrap_or(found))
}

/// Splits a name, as written in `module`, into a module and an item in it.
fn locate<'a>(
    modules: &BTreeMap<Path, &Source>,
    module: &Path,
    name: &'a str,
) -> Option<(Path, Option<&'a str>)> {
    let mut names = name.split("::").peekable();
    let mut found = match *names.peek()? {
        "crate" => Path::new(),
        "self" | "super" => module.clone(),
        first if modules.contains_key(&below(module, first)) => module.clone(),
        _ => return None,
    };
    while let Some(name) = names.next_if(|name| ["crate", "self", "super"].contains(name)) {
        if name == "super" {
            found.pop()?;
        }
    }
    while let Some(name) = names.next_if(|name| modules.contains_key(&below(&found, name))) {
        found.push(name.into());
    }
    Some((found, names.next().filter(|name| *name != "*")))
}

fn below(module: &Path, name: &str) -> Path {
    let mut below = module.clone();
    below.push(name.into());
    below
}

/// Returns the pair of sibling modules that contain `module` and `used`, or `None` if one of these
/// contains the other.
fn neighbours(module: &Path, used: &Path) -> Option<Use> {
    let common = module.iter().zip(used).take_while(|(a, b)| a == b).count();
    let outermost = |path: &Path| path.get(..=common).map(<[String]>::to_vec);
    Some((outermost(module)?, outermost(used)?))
}

/// Returns whether `from` uses `to`, also indirectly.
fn reaches(uses: &BTreeMap<Use, (&str, usize)>, from: &Path, to: &Path) -> bool {
    let mut reached = BTreeSet::new();
    let mut open = vec![from];
    while let Some(module) = open.pop() {
        if module == to {
            return true;
        }
        if reached.insert(module) {
            let next = uses.keys().filter(|(user, _)| user == module);
            open.extend(next.map(|(_, used)| used));
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::tree::planted;

    fn found(files: &[(&str, &str)]) -> Vec<String> {
        let findings = check(&planted(&[], files));
        let places = findings.iter();
        places
            .map(|finding| format!("{}:{}", finding.file, finding.line))
            .collect()
    }

    #[test]
    fn modules_that_use_each_other_are_found() {
        let files = [
            ("crates/x/src/a.rs", "use crate::b::B;\n"),
            ("crates/x/src/b.rs", "\nfn b() -> crate::c::C { c() }\n"),
            ("crates/x/src/c.rs", "use super::a::A;\n"),
            ("crates/x/src/d.rs", "use super::a::A;\n"),
        ];
        assert_eq!(
            found(&files),
            [
                "crates/x/src/a.rs:1",
                "crates/x/src/b.rs:2",
                "crates/x/src/c.rs:1"
            ]
        );
        assert_eq!(found(&files[1..]), [""; 0]);
    }

    #[test]
    fn exception_covers_only_its_file_and_its_module() {
        let passes = |user: &str, used: &str| {
            let path = |module: &str| format!("crates/kvfs/src/{module}.rs");
            let import = |module: &str| format!("use crate::{module}::item_of_{module};\n");
            found(&[(&path(user), &import(used)), (&path(used), &import(user))]).is_empty()
        };
        assert!(passes("variables", "roles"));
        assert!(!passes("settings", "roles"));
        assert!(!passes("variables", "settings"));
    }

    #[test]
    fn modules_are_compared_with_their_submodules() {
        let files = [
            ("crates/x/src/a/mod.rs", "mod inner;\n"),
            ("crates/x/src/a/inner.rs", "use crate::b::B;\n"),
            ("crates/x/src/b.rs", "use crate::a::A;\n"),
        ];
        assert_eq!(found(&files).len(), 2);
    }

    #[test]
    fn module_and_submodule_may_use_each_other() {
        let files = [
            ("crates/x/src/lib.rs", "mod a;\nuse a::A;\n"),
            ("crates/x/src/a/mod.rs", "mod inner;\nuse inner::I;\n"),
            (
                "crates/x/src/a/inner.rs",
                "use super::A;\nuse crate::Root;\n",
            ),
        ];
        assert_eq!(found(&files), [""; 0]);
    }

    #[test]
    fn reexported_items_belong_to_their_module() {
        let files = [
            ("crates/x/src/lib.rs", "pub use a::A;\n"),
            ("crates/x/src/a.rs", "use crate::b::B;\n"),
            ("crates/x/src/b.rs", "use crate::A;\n"),
        ];
        assert_eq!(found(&files).len(), 2);
    }
}

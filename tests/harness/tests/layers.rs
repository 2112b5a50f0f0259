//! The structure of the crates: modules import only downwards, and the client's admission is pure.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// These declare their modules in `lib.rs` from the lowest layer to the highest.
const LAYERED: [&str; 6] = ["core", "controller", "raft", "node", "client", "proxy"];
/// The client's fake cluster stands outside of the layers.
const TESTING: &str = "testing";

fn crates() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates")
}

/// The files of a module, each with its code: without comments and tests.
fn code_of(module: &Path) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    let file = module.with_extension("rs");
    if module
        .file_stem()
        .is_some_and(|name| name == "tests" || name == "pinned")
    {
        return files;
    }
    if let Ok(text) = fs::read_to_string(&file) {
        let lines = text.split("#[cfg(test)]\nmod tests {").next().unwrap().lines();
        let code: Vec<_> = lines
            .filter(|line| !line.trim_start().starts_with("//"))
            .collect();
        files.push((file, code.join("\n")));
    }
    let entries = fs::read_dir(module).into_iter().flatten();
    let children: BTreeSet<_> = entries
        .map(|entry| entry.unwrap().path().with_extension(""))
        .collect();
    files.extend(children.iter().flat_map(|child| code_of(child)));
    files
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    let words = code.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.filter(|word| !word.is_empty())
}

/// The modules with files of their own that the code declares, in its order.
fn declared_modules(code: &str) -> Vec<&str> {
    let declarations = code
        .lines()
        .filter_map(|line| line.strip_suffix(';')?.split_once("mod "));
    declarations
        .filter(|(before, _)| before.is_empty() || before.starts_with("pub"))
        .map(|(_, name)| name)
        .collect()
}

/// The names at the root of the crate that a file uses. `depth`: the `super`s that lead there.
fn imports(code: &str, depth: usize) -> Vec<&str> {
    // An indented `super` can be that of an inline module.
    let to_root = format!("\nuse {}", "super::".repeat(depth));
    let paths = code.split("crate::").skip(1).chain(code.split(&to_root).skip(1));
    let mut names = Vec::new();
    for path in paths {
        let list = path.strip_prefix('{').map(|list| list.split('}').next().unwrap());
        let parts = list.map_or(vec![path], |list| list.split(',').collect());
        names.extend(parts.into_iter().filter_map(|part| words(part).next()));
    }
    names
}

#[test]
fn no_import_runs_upwards() {
    let mut wrong = Vec::new();
    for name in LAYERED {
        let source = crates().join(name).join("src");
        let (_, root) = code_of(&source.join("lib")).remove(0);
        let layers = declared_modules(&root);
        assert!(layers.len() > 5, "{layers:?}");
        // An item that the root exports belongs to its module. The root's own items have layer 0.
        let layer_of = |item: &str| {
            let position = |module: &str| layers.iter().position(|layer| *layer == module);
            let mut exports = root
                .split("pub use ")
                .skip(1)
                .map(|rest| rest.split(';').next().unwrap());
            position(item).or_else(
                || match exports.find(|export| words(export).any(|word| word == item)) {
                    Some(export) => Some(words(export).find_map(position).unwrap_or(0)),
                    None => words(&root).any(|word| word == item).then_some(0),
                },
            )
        };
        for (index, layer) in layers.iter().enumerate().filter(|(_, layer)| **layer != TESTING) {
            for (file, code) in code_of(&source.join(layer)) {
                let file = file.strip_prefix(&source).unwrap();
                let depth = file.iter().count();
                for item in imports(&code, depth) {
                    if layer_of(item).is_none_or(|used| used > index) {
                        wrong.push(format!("{name}/src/{} imports {item}", file.display()));
                    }
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// The paths in the code. `a::{b, c::d}` has `a::b` and `a::c::d`.
fn paths(code: &str) -> Vec<String> {
    let is_separator = |c: char| !c.is_alphanumeric() && !"_:*".contains(c);
    let (mut paths, mut lists) = (Vec::new(), Vec::<String>::new());
    for piece in code.split_inclusive(is_separator) {
        let name = piece.trim_end_matches(is_separator);
        let path = lists.last().cloned().unwrap_or_default() + name;
        if piece.ends_with("::{") {
            lists.push(path);
        } else if !name.is_empty() && path.contains("::") {
            paths.push(path);
        }
        if piece.ends_with('}') {
            lists.pop();
        }
    }
    paths
}

/// The code of each module of the command line, by its path below `src`. The root's path is empty.
fn command_line() -> BTreeMap<PathBuf, String> {
    let source = crates().join("cli/src");
    let modules = code_of(&source).into_iter().map(|(file, code)| {
        let mut module = file.strip_prefix(&source).unwrap().with_extension("");
        if module == Path::new("main") {
            module.pop();
        }
        (module, code)
    });
    modules.collect()
}

/// Each module with each other one that it uses.
fn uses(modules: &BTreeMap<PathBuf, String>) -> BTreeSet<(&Path, &Path)> {
    let mut uses = BTreeSet::new();
    for (module, code) in modules {
        for path in paths(code) {
            let mut item = module.clone();
            for name in path.split("::") {
                match name {
                    "crate" => item.clear(),
                    "super" => _ = item.pop(),
                    "self" => {}
                    name => item.push(name),
                }
            }
            let (used, _) = item
                .ancestors()
                .find_map(|path| modules.get_key_value(path))
                .unwrap();
            if used != module {
                uses.insert((module.as_path(), used.as_path()));
            }
        }
    }
    uses
}

#[test]
fn no_import_of_the_command_line_runs_upwards() {
    let modules = command_line();
    let layers = declared_modules(&modules[Path::new("")]);
    assert!(layers.len() > 3, "{layers:?}");
    let layer_of = |module: &Path| layers.iter().position(|layer| module.starts_with(layer));
    let mut wrong = uses(&modules);
    wrong.retain(|(user, used)| layer_of(user).is_some() && layer_of(user) < layer_of(used));
    assert!(
        wrong.is_empty(),
        "the first of each pair imports the second: {wrong:#?}"
    );
}

#[test]
fn the_modules_of_the_command_line_form_no_circle() {
    let modules = command_line();
    // From outside, a folder counts as one module: `a/b/c` to `a/d/e` becomes `a/b` to `a/d`.
    let between_folders = |(user, used): (&Path, &Path)| {
        let shared = user.iter().zip(used).take_while(|(a, b)| a == b).count();
        [user, used].map(|module| module.iter().take(shared + 1).collect::<PathBuf>())
    };
    let mut left: BTreeSet<_> = uses(&modules).into_iter().map(between_folders).collect();
    assert!(left.len() > modules.len(), "{left:?}");
    // In a circle, each import has one before it and one after it.
    loop {
        let all = left.clone();
        left.retain(|[user, used]| {
            all.iter().any(|[_, to]| to == user) && all.iter().any(|[from, _]| from == used)
        });
        if left == all {
            break;
        }
    }
    assert!(left.is_empty(), "these imports form a circle: {left:#?}");
}

#[test]
fn no_source_folder_has_more_than_20_modules() {
    for folder in fs::read_dir(crates()).unwrap() {
        let source = folder.unwrap().path().join("src");
        let entries = fs::read_dir(&source).unwrap();
        let modules: BTreeSet<_> = entries
            .map(|entry| entry.unwrap().path().with_extension(""))
            .collect();
        assert!(
            modules.len() <= 20,
            "group the modules of {} by topic",
            source.display()
        );
    }
}

#[test]
fn the_transport_of_the_client_knows_no_circuits() {
    for (file, code) in code_of(&crates().join("client/src/transport")) {
        assert!(!code.contains("crate::admission"), "{}", file.display());
    }
}

#[test]
fn the_admission_of_the_client_has_no_clock_lock_task_or_randomness_of_its_own() {
    let forbidden = [
        "::now()",
        ".elapsed()",
        "tokio",
        "Mutex",
        "Atomic",
        "thread",
        "os_rng",
        "rand::rng",
        "HashMap",
    ];
    let files = code_of(&crates().join("client/src/admission"));
    assert!(!files.is_empty());
    for (file, code) in files {
        let code = code.replace("rand::rngs", "");
        let found = forbidden.iter().find(|word| code.contains(**word));
        assert_eq!(found, None, "{}", file.display());
    }
}

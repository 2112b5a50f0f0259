//! The structure of the crate: its modules import only downwards, and its logic is pure.

use std::fs;
use std::path::{Path, PathBuf};

/// The modules in the order of `lib.rs`.
fn layers() -> Vec<String> {
    let modules = include_str!("../../src/lib.rs").lines().filter_map(|line| {
        let name = line.trim_start_matches("pub ").strip_prefix("mod ")?;
        Some(name.strip_suffix(';')?.to_owned())
    });
    modules.collect()
}

/// The lines of a module that are neither comments nor tests, with their files.
fn code_of(path: &Path) -> Vec<(PathBuf, String)> {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap();
        return entries
            .flat_map(|entry| code_of(&entry.unwrap().path()))
            .collect();
    }
    if path.ends_with("tests.rs") {
        return Vec::new();
    }
    let text = fs::read_to_string(path.with_extension("rs")).unwrap();
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap().lines();
    let code = code.filter(|line| !line.trim_start().starts_with("//"));
    code.map(|line| (path.to_owned(), line.to_owned())).collect()
}

fn source(module: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(module)
}

#[test]
fn no_import_runs_upwards() {
    let layers = layers();
    assert!(layers.len() > 10, "{layers:?}");
    for (index, layer) in layers.iter().enumerate().filter(|(_, layer)| *layer != "testing") {
        for (file, line) in code_of(&source(layer)) {
            for path in line.split("crate::").skip(1) {
                let module = path
                    .split(|c: char| !c.is_alphanumeric() && c != '_')
                    .next()
                    .unwrap();
                assert!(
                    layers[..=index].iter().any(|lower| lower == module),
                    "{}: {line}",
                    file.display()
                );
            }
        }
    }
}

#[test]
fn the_logic_has_no_clock_lock_task_or_randomness_of_its_own() {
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
    for (file, line) in code_of(&source("logic")) {
        let line = line.replace("rand::rngs", "");
        assert!(
            !forbidden.iter().any(|word| line.contains(word)),
            "{}: {line}",
            file.display()
        );
    }
}

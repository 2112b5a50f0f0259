//! See the crate's documentation.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::Path;

#[test]
fn the_committed_code_is_what_the_proto_files_compile_to() {
    let committed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../crates/proto/src/generated");
    let current = files(&Path::new(env!("OUT_DIR")).join("generated"));
    if std::env::var_os("BRAMA_REGENERATE").is_some() {
        fs::remove_dir_all(&committed).unwrap();
        fs::create_dir(&committed).unwrap();
        for (name, content) in &current {
            fs::write(committed.join(name), content).unwrap();
        }
    }
    let committed = files(&committed);
    assert!(committed.keys().eq(current.keys()), "{:?}", committed.keys());
    for (name, content) in current {
        assert!(
            committed[&name] == content,
            "{name:?} is not current: BRAMA_REGENERATE=1 cargo test --workspace --test generated"
        );
    }
}

fn files(folder: &Path) -> BTreeMap<OsString, Vec<u8>> {
    let files = fs::read_dir(folder).unwrap().map(|file| file.unwrap());
    files
        .map(|file| (file.file_name(), fs::read(file.path()).unwrap()))
        .collect()
}

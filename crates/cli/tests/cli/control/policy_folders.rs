//! Which files `diff` and `apply` read, and which they refuse to.

use std::fs;
use std::path::Path;

use crate::support::{CommandOutput, OneNode, try_run};

fn write(folder: &Path, path: &str, circuit: &str) {
    let path = folder.join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, format!("owner = 'shop'\n[[circuit]]\nname = '{circuit}'")).unwrap();
}

#[test]
fn a_skipped_folder_is_named_and_stops_pruning() {
    let (cluster, folder) = (OneNode::start(""), tempfile::tempdir().unwrap());
    let (top, eu) = (folder.path().to_str().unwrap(), folder.path().join("regions/eu"));
    write(folder.path(), "us.toml", "us");
    write(folder.path(), "regions/eu/eu.toml", "eu");
    write(folder.path(), "docs/README.md", "none");
    let all = cluster
        .run(&["apply", "--prune", top, eu.to_str().unwrap()])
        .expect(0);
    assert!(
        all.err.contains("docs is skipped") && !all.err.contains("warning"),
        "{}",
        all.err
    );

    for (command, code) in [
        (&["apply", "--check"][..], 0),
        (&["apply"], 0),
        (&["diff"], 0),
        (&["diff", "--prune"], 2),
        (&["apply", "--prune"], 2),
    ] {
        let err = cluster.run(&[command, &[top]].concat()).expect(code).err;
        assert!(
            err.contains(&format!("warning: the folder {top}/regions is skipped")),
            "{err}"
        );
    }
    assert!(cluster.run(&["export"]).expect(0).out.contains("\"eu\""));
}

#[test]
fn a_skipped_file_stops_pruning_only_for_its_own_entries() {
    let (cluster, folder) = (OneNode::start(""), tempfile::tempdir().unwrap());
    let top = folder.path().to_str().unwrap();
    let prune = |code| {
        for command in [&["apply", "--check"][..], &["apply"], &["diff"]] {
            let code = if command.len() == 2 { 0 } else { code };
            cluster.run(&[command, &["--prune", top]].concat()).expect(code);
        }
    };
    write(folder.path(), "pay.toml", "pay");
    write(folder.path(), "mail.toml", "mail");
    write(folder.path(), "retired/fax.toml", "fax");
    let other = folder.path().join("retired/other.toml");
    prune(0);

    fs::remove_file(folder.path().join("mail.toml")).unwrap();
    fs::write(
        &other,
        "owner = 'shop'\n[[circuit]]\nname = 'mail'\nmax_atempts = 3",
    )
    .unwrap();
    prune(2);
    fs::write(&other, "owner = 'staging'\n[[circuit]]\nname = 'mail'").unwrap();
    fs::write(folder.path().join("retired/ruff.toml"), "line-length = 100").unwrap();
    prune(0);
    assert!(!cluster.run(&["export"]).expect(0).out.contains("mail"));
}

#[test]
#[cfg(unix)]
fn a_mounted_config_map_is_read_once() {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), "..2026_01_01/shop.toml", "pay");
    for (target, link) in [
        ("..2026_01_01", "..data"),
        ("..data/shop.toml", "shop.toml"),
        (".", "cycle"),
    ] {
        std::os::unix::fs::symlink(target, folder.path().join(link)).unwrap();
    }
    let command = ["apply", "--check", "--prune", folder.path().to_str().unwrap()];
    let CommandOutput { out, err, .. } = try_run(&[], &command).expect(0);
    assert_eq!([out, err], ["valid: 1 circuit, 0 profiles\n", ""]);
}

#[test]
fn a_huge_array_is_refused_before_it_is_parsed_but_a_comment_is_not() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    let array = format!("a = [{}]", "1,".repeat(500_000));
    fs::write(&file, &array).unwrap();
    for command in [&["apply", "--check", path][..], &["diff", path]] {
        let err = try_run(&[], command).expect(2).err;
        assert!(err.contains("too many keys and values"), "{err}");
    }
    fs::write(&file, format!("owner = 'shop'\n # {array}")).unwrap();
    try_run(&[], &["apply", "--check", path]).expect(0);
}

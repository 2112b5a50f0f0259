//! A data directory with a problem is rejected with advice. An interrupted first start continues.

use std::sync::Arc;

use tempfile::TempDir;

use super::*;
use crate::storage::log_store::LogStore;
use crate::storage::threads::SystemThreads;

const CLUSTER: ClusterId = ClusterId(0xfeed);

fn open(dir: &TempDir) -> Result<DataDir, DataDirError> {
    DataDir::open(&dir.path().join("node"), 7, "fleet")
}

fn made() -> TempDir {
    let dir = TempDir::new().unwrap();
    open(&dir).unwrap();
    dir
}

fn identity_file(dir: &TempDir) -> PathBuf {
    dir.path().join("node").join(IDENTITY_FILE)
}

/// Checks that the error contains the directory and the `expected` text.
fn refused(dir: &TempDir, expected: &str) -> DataDirError {
    let Err(error) = open(dir) else {
        panic!("the directory should be rejected: {expected}")
    };
    let text = error.to_string();
    assert!(text.contains(expected), "{text:?} does not contain {expected:?}");
    assert!(
        text.contains(dir.path().join("node").to_str().unwrap()),
        "{text:?} does not contain the directory"
    );
    error
}

#[test]
fn a_new_directory_keeps_its_identity() {
    let dir = TempDir::new().unwrap();
    let first = open(&dir).unwrap().identity();
    assert_eq!(
        (first.node_id, first.cluster_name.as_str(), first.cluster_id),
        (7, "fleet", None)
    );
    assert_ne!(first.incarnation, Incarnation(0));
    let again = open(&dir).unwrap();
    assert_eq!(again.identity(), first);
    LogStore::open(&again.log_path(), &first.log, Arc::new(SystemThreads)).unwrap();
    assert!(again.snapshots_path().is_dir());
    let other = made();
    assert_ne!(open(&other).unwrap().identity().incarnation, first.incarnation);
}

#[test]
fn a_cluster_is_adopted_once() {
    let dir = TempDir::new().unwrap();
    let data = open(&dir).unwrap();
    data.adopt_cluster(CLUSTER).unwrap();
    data.adopt_cluster(CLUSTER).unwrap();
    let error = data.adopt_cluster(ClusterId(2)).unwrap_err();
    assert!(
        matches!(
            error,
            DataDirError::OtherCluster {
                found: CLUSTER,
                asked: ClusterId(2),
                ..
            }
        ),
        "{error}"
    );
    let expected = data.identity();
    drop(data);
    let again = open(&dir).unwrap();
    assert_eq!(again.identity(), expected);
    assert_eq!(again.identity().cluster_id, Some(CLUSTER));
}

#[test]
fn two_processes_cannot_use_the_same_directory() {
    let dir = TempDir::new().unwrap();
    let data = open(&dir).unwrap();
    assert!(matches!(
        refused(&dir, "in use by another process"),
        DataDirError::Locked { .. }
    ));
    drop(data);
    open(&dir).unwrap();
}

#[test]
fn a_directory_of_another_node_or_cluster_is_rejected() {
    let dir = made();
    let path = dir.path().join("node");
    assert!(matches!(
        DataDir::open(&path, 8, "fleet"),
        Err(DataDirError::OtherNode {
            found: 7,
            configured: 8,
            ..
        })
    ));
    assert!(matches!(
        DataDir::open(&path, 7, "other"),
        Err(DataDirError::OtherClusterName { .. })
    ));
    open(&dir).unwrap();
}

#[test]
fn a_damaged_identity_is_refused() {
    let dir = made();
    let good = fs::read(identity_file(&dir)).unwrap();
    let text = String::from_utf8(good.clone()).unwrap();
    let edited = text.replace("\"node_id\": 7", "\"node_id\": 8");
    assert_ne!(edited, text);
    let mut bad = vec![Vec::new(), b"{}".to_vec(), b"null".to_vec(), edited.into_bytes()];
    bad.push(text.replace("\"fleet\"", "\"fleet2\"").into_bytes());
    bad.push(
        text.replace("\"format_version\": 1", "\"format_version\": 0")
            .into_bytes(),
    );
    bad.push(vec![b' '; 1_000_000]);
    bad.extend((1..good.len() - 2).map(|length| good[..length].to_vec()));
    for bad in bad {
        fs::write(identity_file(&dir), &bad).unwrap();
        refused(&dir, "is damaged");
    }
    // A flipped bit may leave the meaning unchanged, as between two fields, but never another
    // identity.
    fs::write(identity_file(&dir), &good).unwrap();
    let expected = open(&dir).unwrap().identity();
    for at in 0..good.len() {
        let mut bytes = good.clone();
        bytes[at] ^= 0x04;
        fs::write(identity_file(&dir), &bytes).unwrap();
        match open(&dir) {
            Ok(data) => assert_eq!(data.identity(), expected, "byte {at}"),
            Err(error) => assert!(
                matches!(
                    error,
                    DataDirError::Damaged { .. } | DataDirError::NewerFormat { .. }
                ),
                "byte {at}: {error}"
            ),
        }
    }
}

#[test]
fn a_newer_format_is_reported_as_newer() {
    let dir = made();
    fs::write(
        identity_file(&dir),
        r#"{"format_version": 2, "things": "to come"}"#,
    )
    .unwrap();
    assert!(matches!(
        refused(&dir, "start the newer version"),
        DataDirError::NewerFormat { found: 2, .. }
    ));
}

#[test]
fn data_without_an_identity_is_never_a_new_node() {
    let dir = made();
    fs::remove_file(identity_file(&dir)).unwrap();
    assert!(matches!(
        refused(&dir, "new node id"),
        DataDirError::Unidentified { .. }
    ));

    let dir = TempDir::new().unwrap();
    let snapshots = dir.path().join("node").join(SNAPSHOTS_FOLDER);
    fs::create_dir_all(&snapshots).unwrap();
    fs::write(snapshots.join("some"), b"thing").unwrap();
    assert!(matches!(
        refused(&dir, "new node id"),
        DataDirError::Unidentified { .. }
    ));
}

#[test]
fn a_missing_folder_is_never_created_again() {
    for part in [LOG_FOLDER, SNAPSHOTS_FOLDER] {
        let dir = made();
        fs::remove_dir_all(dir.path().join("node").join(part)).unwrap();
        assert!(matches!(
            refused(&dir, "new node id"),
            DataDirError::Missing { .. }
        ));
    }
}

#[test]
fn a_first_start_can_be_interrupted_anywhere() {
    let cut = |prepare: &dyn Fn(&Path)| {
        let dir = TempDir::new().unwrap();
        let path = dir.path().join("node");
        fs::create_dir(&path).unwrap();
        prepare(&path);
        let data = open(&dir).unwrap();
        LogStore::open(&data.log_path(), &data.identity().log, Arc::new(SystemThreads)).unwrap();
    };
    cut(&|_| {});
    cut(&|path| fs::write(path.join("lock"), b"").unwrap());
    // Interrupted while the log was created.
    cut(&|path| {
        fs::create_dir(path.join(NEW_LOG_FOLDER)).unwrap();
        fs::write(path.join(NEW_LOG_FOLDER).join("conf"), b"").unwrap();
    });
    cut(&|path| {
        log_store::create(&path.join(NEW_LOG_FOLDER)).unwrap();
        fs::create_dir(path.join(SNAPSHOTS_FOLDER)).unwrap();
        fs::write(path.join("identity.json.new"), b"{").unwrap();
    });
    // The identity exists, but the log still has its temporary name.
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("node");
    let written = open(&dir).unwrap().identity();
    fs::rename(path.join(LOG_FOLDER), path.join(NEW_LOG_FOLDER)).unwrap();
    let data = open(&dir).unwrap();
    assert_eq!(data.identity(), written);
    LogStore::open(&data.log_path(), &data.identity().log, Arc::new(SystemThreads)).unwrap();
}

#[test]
fn a_mount_point_with_lost_and_found_is_accepted() {
    let dir = TempDir::new().unwrap();
    fs::create_dir_all(dir.path().join("node").join("lost+found")).unwrap();
    open(&dir).unwrap();
}

#[test]
fn a_directory_out_of_service_is_always_rejected_with_the_reason() {
    let dir = made();
    let data = open(&dir).unwrap();
    data.take_out_of_service("node 7 differs").unwrap();
    drop(data);
    for _ in 0..2 {
        let error = refused(&dir, "node 7 differs");
        assert!(matches!(error, DataDirError::OutOfService { .. }), "{error:?}");
        refused(&dir, "under a new node id");
    }
    // The file counts even without a reason.
    fs::write(dir.path().join("node").join(out_of_service::NOTE), "").unwrap();
    refused(&dir, "differed from that of the majority");
}

/// The first release wrote these bytes.
#[test]
fn the_bytes_of_identity_and_clock_never_change() {
    let dir = made();
    let identity = Identity {
        node_id: 7,
        incarnation: Incarnation(0x0123),
        log: [9; 16],
        cluster_name: "fleet \"a\"".into(),
        cluster_id: Some(CLUSTER),
    };
    write_identity(dir.path(), &identity).unwrap();
    clock_file::write(dir.path(), identity.incarnation, -5).unwrap();
    let text = |name| fs::read_to_string(dir.path().join(name)).unwrap();
    let pinned = r#"{
  "format_version": 1,
  "node_id": 7,
  "incarnation": "00000000000000000000000000000123",
  "log": "09090909090909090909090909090909",
  "cluster_name": "fleet \"a\"",
  "cluster_id": "0000000000000000000000000000feed",
  "checksum": "2ffbfb9e5714c180"
}
"#;
    assert_eq!(text(IDENTITY_FILE), pinned);
    let pinned = r#"{
  "ahead_of_wall_us": -5,
  "checksum": "58fd4a0cfdd6942d"
}
"#;
    assert_eq!(text(clock_file::FILE), pinned);
    assert_eq!(
        read_identity(&dir.path().join(IDENTITY_FILE)).unwrap(),
        Some(identity)
    );
}

#[test]
fn a_newer_clock_file_is_not_reported_as_damaged() {
    let dir = made();
    let data = open(&dir).unwrap();
    let file = dir.path().join("node").join(clock_file::FILE);
    fs::write(file, r#"{"format_version": 2, "things": "to come"}"#).unwrap();
    let error = data.ahead_of_wall_us().unwrap_err();
    assert!(
        matches!(error, DataDirError::NewerFormat { found: 2, .. }),
        "{error}"
    );
}

#[test]
fn the_clock_offset_is_stored_and_a_damaged_one_is_rejected() {
    let dir = made();
    let data = open(&dir).unwrap();
    assert_eq!(data.ahead_of_wall_us().unwrap(), None);
    for ahead in [0, 86_400_000_000, -7] {
        data.note_ahead_of_wall_us(ahead).unwrap();
        assert_eq!(data.ahead_of_wall_us().unwrap(), Some(ahead));
    }
    let file = dir.path().join("node").join(clock_file::FILE);
    let right = fs::read(&file).unwrap();
    for (i, byte) in right.iter().enumerate() {
        let mut damaged = right.clone();
        damaged[i] = byte ^ 1;
        fs::write(&file, &damaged).unwrap();
        if let Ok(read) = data.ahead_of_wall_us() {
            assert_eq!(read, Some(-7), "byte {i}");
        }
    }
    let other = made();
    let other = open(&other).unwrap();
    other.note_ahead_of_wall_us(5).unwrap();
    fs::copy(other.path.join(clock_file::FILE), &file).unwrap();
    for wrong in [None, Some(&b""[..]), Some(&right[..right.len() / 2])] {
        if let Some(wrong) = wrong {
            fs::write(&file, wrong).unwrap();
        }
        let text = data.ahead_of_wall_us().unwrap_err().to_string();
        assert!(
            text.contains(file.to_str().unwrap()) && text.contains("remove that file"),
            "{text}"
        );
    }
}

//! Tests the table of feature levels, which determines the release that `scripts/faults upgrade`
//! starts from.

use brama_faults::releases::previous_release;

fn page(rows: &str) -> String {
    format!(
        "# Operating\n\n| a | b |\n| --- | --- |\n| 9 | x |\n\n| feature level | release | first commit | what it adds |\n| --- | --- | --- | --- |\n{rows}\nMore text | with a line.\n"
    )
}

#[test]
fn it_is_the_commit_before_the_newest_version() {
    let one = page("| 1 | 0.1.0 | `a0856c1` | |\n");
    assert_eq!(previous_release(&one).unwrap(), "a0856c1");
    let two = page("| 1 | 0.1.0 | `a0856c1` | |\n| 2 | 0.2.0 | `0123abc` | more |\n");
    assert_eq!(previous_release(&two).unwrap(), "0123abc~1");
    let turned = page("| 10 | 2.0.0 | `fffffff` | what is new |\n| 9 | 1.9.0 | `0123abc` | |\n");
    assert_eq!(previous_release(&turned).unwrap(), "fffffff~1");
}

#[test]
fn an_invalid_table_is_reported() {
    let error_of = |text: &str| previous_release(text).unwrap_err().to_string();
    assert!(error_of("# Operating\n").contains("no table"));
    assert!(error_of(&page("")).contains("is empty"));
    assert!(error_of(&page("| 1 | 0.1.0 | main | |\n")).contains("not a commit"));
    assert!(error_of(&page("| one | 0.1.0 | `a0856c1` | |\n")).contains("not a feature level"));
}

#[test]
fn the_page_of_this_build_has_it() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released/README.md");
    previous_release(&std::fs::read_to_string(page).unwrap()).unwrap();
}

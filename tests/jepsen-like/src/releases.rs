//! Finds the commit to upgrade from, in the table of feature levels in tests/released/README.md.
//! The table contains the first commit of each version.

use anyhow::{Context, bail};

/// The required columns of the table.
const COLUMNS: [&str; 2] = ["feature level", "first commit"];

/// The last commit of the previous feature level, as a git revision. If there is only one version,
/// this is its first commit.
///
/// # Errors
/// If the page has no such table, or if the table is invalid.
pub fn previous_release(page: &str) -> anyhow::Result<String> {
    let mut versions = versions(page)?;
    versions.sort_unstable();
    let (_, newest) = versions.last().context("the table of feature levels is empty")?;
    Ok(if versions.len() == 1 {
        newest.clone()
    } else {
        format!("{newest}~1")
    })
}

/// Each feature level with its first commit.
fn versions(page: &str) -> anyhow::Result<Vec<(u32, String)>> {
    let mut lines = page.lines();
    let positions = lines
        .find_map(|line| {
            let head = cells(line)?;
            let position = |column| head.iter().position(|cell| cell.eq_ignore_ascii_case(column));
            Some((position(COLUMNS[0])?, position(COLUMNS[1])?))
        })
        .with_context(|| format!("no table has the columns {COLUMNS:?}"))?;
    let mut versions = Vec::new();
    // Skips the line between the header and the rows.
    for row in lines.skip(1).map_while(cells) {
        let cell = |position: usize| row.get(position).copied().unwrap_or_default();
        let (version, commit) = (cell(positions.0), cell(positions.1));
        let number = version
            .parse()
            .with_context(|| format!("{version:?} is not a feature level"))?;
        if commit.len() < 7 || !commit.chars().all(|digit| digit.is_ascii_hexdigit()) {
            bail!("{commit:?} is not a commit");
        }
        versions.push((number, commit.to_owned()));
    }
    Ok(versions)
}

/// The cells of a row, without backticks; `None` if the line is not a row.
fn cells(line: &str) -> Option<Vec<&str>> {
    let row = line.trim().strip_prefix('|')?.trim_end_matches('|');
    Some(row.split('|').map(|cell| cell.trim().trim_matches('`')).collect())
}

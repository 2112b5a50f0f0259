//! Aligns texts in columns.

use comfy_table::presets::NOTHING;
use comfy_table::{ContentArrangement, Table};
use unicode_width::UnicodeWidthStr as _;

/// Pads a text to this width on a terminal, where a character takes up to two columns.
pub(crate) fn pad(text: &str, width: usize) -> String {
    let missing = width.saturating_sub(text.width());
    format!("{text}{}", " ".repeat(missing))
}

/// A table without borders, at most as wide as the terminal.
pub(crate) fn table<'a>(header: impl IntoIterator<Item = &'a str>) -> Table {
    let mut table = Table::new();
    table
        .load_preset(NOTHING)
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_header(header.into_iter().collect::<Vec<_>>());
    table
}

/// The lines of a table, without spaces at the ends.
pub(crate) fn table_lines(table: &Table) -> impl Iterator<Item = String> {
    let indentation = usize::from(table.lines().next().is_some_and(|line| line.starts_with(' ')));
    table
        .lines()
        .map(move |line| line.get(indentation..).unwrap_or_default().trim_end().to_owned())
}

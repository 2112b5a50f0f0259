//! Aligns texts in columns.

use std::iter;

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
        .load_style(NOTHING)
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

/// Rows that are too many for a [`Table`], which takes kilobytes for each. They are not wrapped.
#[derive(Default)]
pub(crate) struct LongTable<const N: usize> {
    /// The cells of each row, with line breaks between them.
    rows: Vec<Box<str>>,
}

impl<const N: usize> LongTable<N> {
    /// Adds a row. Each cell is one line.
    pub(crate) fn push(&mut self, row: &[String; N]) {
        self.rows.push(row.join("\n").into());
    }

    fn rows(&self) -> impl Iterator<Item = [&str; N]> {
        self.rows.iter().map(|row| {
            let mut cells = row.splitn(N, '\n');
            std::array::from_fn(|_| cells.next().unwrap_or_default())
        })
    }

    /// The lines, as [`table_lines`] has them in a pipe. A column without a name is left out.
    pub(crate) fn lines<'a>(&'a self, header: [Option<&'a str>; N]) -> impl Iterator<Item = String> {
        let rows = move || iter::once(header.map(Option::unwrap_or_default)).chain(self.rows());
        let widths = rows().fold([0; N], |widths: [usize; N], row| {
            std::array::from_fn(|column| widths[column].max(row[column].width()))
        });
        rows().map(move |row| {
            let shown = (0..N).filter(|column| header[*column].is_some());
            let mut line: String = shown.map(|column| pad(row[column], widths[column] + 2)).collect();
            line.truncate(line.trim_end().len());
            line
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_table_looks_like_any_other() {
        let rows = [
            ["支付服务", "hidden", "open for 3s", "down"],
            ["", "", " e\u{301}", ""],
            ["a", "hidden too", "-", "healthy"],
        ];
        let (mut long, mut usual) = (LongTable::default(), table(["NAME", "STATE", "IS"]));
        usual.force_no_tty();
        for row in rows {
            long.push(&row.map(str::to_owned));
            usual.add_row([row[0], row[2], row[3]]);
        }
        let lines: Vec<_> = long
            .lines([Some("NAME"), None, Some("STATE"), Some("IS")])
            .collect();
        assert_eq!(lines, table_lines(&usual).collect::<Vec<_>>());
    }
}

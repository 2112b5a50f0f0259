//! Fits texts into the width of a terminal, where a character takes up to two columns.

use std::io::IsTerminal as _;

use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

/// The columns of standard output. `None`: it is no terminal.
pub(crate) fn terminal_width() -> Option<usize> {
    std::io::stdout()
        .is_terminal()
        .then(|| match crossterm::terminal::size() {
            Ok((width @ 1.., _)) => usize::from(width),
            _ => 80,
        })
}

/// The start of a line, as far as it fits into this number of columns.
pub(crate) fn cut(line: &str, width: usize) -> &str {
    let mut used = 0;
    let too_long = line.char_indices().find(|(_, letter)| {
        used += letter.width().unwrap_or(0);
        used > width
    });
    too_long.map_or(line, |(end, _)| &line[..end])
}

/// A text as lines of at most this width, as far as its words allow.
pub(crate) fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.width() + 1 + word.width() <= width => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_cut_at_the_width_of_the_terminal() {
        assert_eq!(cut("payment", 7), "payment");
        assert_eq!(cut("payment", 3), "pay");
        assert_eq!(cut("支付服务", 5), "支付");
        assert_eq!(cut("", 0), "");
    }

    #[test]
    fn warnings_continue_on_the_next_line() {
        let lines = wrapped("the certificate expires in 3 days", 15);
        assert_eq!(lines, ["the certificate", "expires in 3", "days"]);
    }
}

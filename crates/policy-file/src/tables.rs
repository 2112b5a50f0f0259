//! Counts the tables and lists of a file before it is parsed, because each takes over a kilobyte.

/// Brackets and braces. The largest valid file has about 20,000.
const MAX_BRACKETS: usize = 50_000;
/// These, and the dots of keys. With a dotted key for each option of each class, a file has 70,000.
const MAX_TABLES: usize = 80_000;

/// Whether a file has more tables and lists than one that fits into a request.
pub fn has_too_many_tables(bytes: &[u8]) -> bool {
    if bytes
        .iter()
        .filter(|byte| matches!(byte, b'[' | b'{' | b'.'))
        .count()
        <= MAX_BRACKETS
    {
        return false;
    }
    let (mut brackets, mut dots) = (0, 0);
    // A file that is no text is never parsed.
    for line in brama_text::decode(bytes).unwrap_or_default().lines() {
        // A text of several lines can end here, so a quote says nothing about what follows.
        let counts_all = line.contains("\"\"\"") || line.contains("'''");
        let (mut quote, mut is_escaped) = (None, false);
        // Dots that no `=` or `]` follows belong to a number.
        let mut recent_dots = 0;
        for byte in line.bytes() {
            match (quote, byte) {
                (Some(_), _) if is_escaped => is_escaped = false,
                (Some(b'"'), b'\\') => is_escaped = true,
                (Some(open), _) => quote = quote.filter(|_| byte != open),
                (None, b'"' | b'\'') if !counts_all => quote = Some(byte),
                (None, b'#') if !counts_all => break,
                (None, b'[' | b'{') => brackets += 1,
                (None, b'.') => recent_dots += 1,
                (None, b'=' | b']') => dots += std::mem::take(&mut recent_dots),
                (None, _) => {}
            }
        }
    }
    brackets > MAX_BRACKETS || brackets + dots > MAX_TABLES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_brackets_and_dots_that_make_tables_count() {
        let is_refused = |line: &str, times| has_too_many_tables(line.repeat(times).as_bytes());
        for line in [
            "# [a.b]\n",
            "name = \"\\\"[a.b]\"\n",
            "name = '{a.b=}'\n",
            "rate = 0.5\n",
        ] {
            assert!(!is_refused(line, MAX_TABLES + 1), "{line}");
        }
        for line in ["[a]\n", "'#' = {}\r", "\"\"\", {},\n", "a.b.c = 1\n"] {
            assert!(is_refused(line, MAX_BRACKETS + 1), "{line}");
        }
        let class = "classes.timeout.max_attempts = 3\n";
        assert!(!is_refused(&format!("[[circuit]]\n{}", class.repeat(32)), 1000));
    }
}

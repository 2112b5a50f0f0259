//! The text of a file, however an editor has saved it, and its syntax.

use std::ops::Range;

use toml_edit::{ImDocument, TomlError};

/// After this number of syntax errors, the rest of a file is not read. Each costs one more pass.
const MAX_SYNTAX_ERRORS: usize = 8;
/// The longest part of a file that an error repeats, in bytes.
const MAX_QUOTED_BYTES: usize = 80;

/// A decoded file.
pub(crate) struct Text {
    /// With `\n` at the ends of lines.
    text: String,
    line_starts: Vec<usize>,
    /// Whether U+FFFD stands for bytes that are no text. In a comment, they do no harm.
    pub(crate) is_lossy: bool,
}

/// What is wrong with a line, such as a missing quote.
pub(crate) struct SyntaxError {
    pub(crate) line: usize,
    pub(crate) text: String,
}

impl Text {
    /// Decodes UTF-8 or UTF-16, with or without a byte order mark.
    pub(crate) fn decode(bytes: &[u8]) -> Self {
        let (text, is_lossy) = match bytes {
            [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes),
            [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes),
            _ => (
                String::from_utf8_lossy(bytes).into(),
                str::from_utf8(bytes).is_err(),
            ),
        };
        // Old programs on Windows end a file with Ctrl-Z. Joined files have further marks.
        let text = text.trim_start_matches('\u{feff}').trim_end_matches('\u{1a}');
        let text = text
            .replace("\r\r\n", "\n")
            .replace("\r\n", "\n")
            .replace('\r', "\n");
        let text = text.replace("\n\u{feff}", "\n");
        let ends = text.match_indices('\n').map(|(at, _)| at + 1);
        Self {
            line_starts: std::iter::once(0).chain(ends).collect(),
            text,
            is_lossy,
        }
    }

    /// The lines, without their ends.
    pub(crate) fn lines(&self) -> impl Iterator<Item = &str> {
        self.text.lines()
    }

    /// The line in which a part of the text begins. The first is 1.
    pub(crate) fn line(&self, span: Option<Range<usize>>) -> usize {
        let at = span.map_or(0, |span| span.start);
        self.line_starts.partition_point(|start| *start <= at)
    }

    /// Parses the text. A wrong line with a key and a value is left out, so that the errors of the
    /// other lines are found, too. Without a document, the last error is of another kind.
    pub(crate) fn parse(&self) -> (Option<ImDocument<String>>, Vec<SyntaxError>) {
        let (mut rest, mut errors) = (self.text.clone(), Vec::new());
        while errors.len() < MAX_SYNTAX_ERRORS {
            let error = match ImDocument::parse(rest.clone()) {
                Ok(document) => return (Some(document), errors),
                Err(error) => error,
            };
            let line = self.line(error.span());
            let start = self.line_starts[line - 1];
            let content = rest[start..].lines().next().unwrap_or_default();
            errors.push(SyntaxError {
                line,
                text: explain(&error, content),
            });
            if assignment(content).is_none() || content.contains(['[', '{']) {
                break;
            }
            let length = content.len();
            rest.replace_range(start..start + length, &" ".repeat(length));
        }
        (None, errors)
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> (String, bool) {
    let (pairs, rest) = bytes.as_chunks();
    let units: Vec<_> = pairs.iter().copied().map(unit).collect();
    let mut text = String::from_utf16_lossy(&units);
    text.extend(rest.first().map(|_| char::REPLACEMENT_CHARACTER));
    (text, !rest.is_empty() || String::from_utf16(&units).is_err())
}

/// The key and the value of a line such as `expiry = 30s # comment`.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let (key, value) = line.split_once('=')?;
    let key = key.trim();
    let is_bare = !key.is_empty() && key.chars().all(is_bare_key_character);
    is_bare.then(|| (key, value.split('#').next().unwrap_or_default().trim()))
}

/// Whether a key with this character needs no quotes.
pub(crate) fn is_bare_key_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '-')
}

/// The message of the parser, or advice for the mistakes that people make most.
fn explain(error: &TomlError, line: &str) -> String {
    let message = error.message().trim().replace('\n', ", ");
    let message = shortened(&message, 2 * MAX_QUOTED_BYTES);
    let code = line.split('#').next().unwrap_or_default();
    let advice = if message.contains("duplicate key") || message.contains("too large") {
        message
    } else if code.contains(['\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}']) {
        "TOML needs straight quotes (\"), and this line has typographic ones".to_owned()
    } else if let Some(space) = code.chars().find(|c| c.is_whitespace() && !c.is_ascii()) {
        format!("replace the character U+{:04X} with a space", u32::from(space))
    } else {
        match assignment(line) {
            Some((_, "")) => "the value is missing".to_owned(),
            Some((_, value)) if value.replacen(',', ".", 1).parse::<f64>().is_ok() => {
                "a number has no comma and no leading zero, and digits on both sides of a decimal point"
                    .to_owned()
            }
            Some((key, value)) if !value.contains(['"', '\'', '[', '{', ',']) => {
                let [key, value] = [key, value].map(|text| shortened(text, MAX_QUOTED_BYTES));
                format!("this value needs quotes: {key} = \"{value}\"")
            }
            None if code.contains(':') && !code.contains('=') => "TOML has the form key = value".to_owned(),
            _ if message.is_empty() => "it has an unexpected character, or ends too early".to_owned(),
            _ => message,
        }
    };
    format!("`{}` is not valid TOML: {advice}", excerpt(line.trim()))
}

/// A part of a file for an error: short, and without characters that a terminal executes.
pub(crate) fn excerpt(text: &str) -> String {
    shortened(text, MAX_QUOTED_BYTES)
}

fn shortened(text: &str, max_bytes: usize) -> String {
    let (start, rest) = text.split_at(text.floor_char_boundary(max_bytes));
    let start = start.replace(char::is_control, " ");
    if rest.is_empty() { start } else { start + " .." }
}

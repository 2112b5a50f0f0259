//! The lines of a file, and its syntax.

use std::ops::Range;

use toml_edit::{Document, TomlError};

/// The longest part of a file that an error repeats, in bytes.
const MAX_QUOTED_BYTES: usize = 80;

/// A decoded file.
pub(crate) struct Text {
    /// With `\n` at the ends of lines.
    text: String,
    line_starts: Vec<usize>,
}

/// What is wrong with a line, such as a missing quote. The rest of its file is not read.
pub(crate) struct SyntaxError {
    pub(crate) line: usize,
    pub(crate) text: String,
}

impl Text {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, SyntaxError> {
        let text = brama_text::decode(bytes).map_err(|error| SyntaxError {
            line: error.line,
            text: format!("this line {}", error.flaw),
        })?;
        let ends = text.match_indices('\n').map(|(at, _)| at + 1);
        Ok(Self {
            line_starts: std::iter::once(0).chain(ends).collect(),
            text,
        })
    }

    /// The line in which a part of the text begins. The first is 1.
    pub(crate) fn line(&self, span: Option<Range<usize>>) -> usize {
        let at = span.map_or(0, |span| span.start);
        self.line_starts.partition_point(|start| *start <= at)
    }

    pub(crate) fn parse(&self) -> Result<Document<&str>, SyntaxError> {
        Document::parse(self.text.as_str()).map_err(|error| {
            let line = self.line(error.span());
            let content = self.text[self.line_starts[line - 1]..].lines().next();
            SyntaxError {
                line,
                text: explain(&error, content.unwrap_or_default()),
            }
        })
    }
}

/// Advice for a line that is no valid TOML, if it has a character that people cannot see, or take
/// for another one.
pub fn misleading_character(line: &str) -> Option<String> {
    let code = line.split('#').next().unwrap_or_default();
    // A soft hyphen, spaces without width, marks of direction, and a byte order mark.
    let is_invisible = |c: &char| matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}');
    if code.contains(['\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}']) {
        return Some("TOML needs straight quotes (\"), and this line has typographic ones".to_owned());
    }
    if let Some(space) = code.chars().find(|c| c.is_whitespace() && !c.is_ascii()) {
        return Some(format!(
            "replace the character U+{:04X} with a space",
            u32::from(space)
        ));
    }
    // Not even a comment can have a control character.
    let control = line.chars().find(|c| c.is_ascii_control() && *c != '\t');
    let hidden = code.chars().find(is_invisible).or(control)?;
    Some(format!(
        "remove the invisible character U+{:04X}",
        u32::from(hidden)
    ))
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
    let advice = if message.contains("duplicate key") {
        message
    } else if message.contains("overflowed") {
        "the number is too large".to_owned()
    } else if let Some(advice) = misleading_character(line) {
        advice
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

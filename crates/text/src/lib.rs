//! Decodes the files that users write: configurations, policy files, tokens and certificates.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

/// The largest file that [`read`] accepts. Parsing TOML takes about 30 times a file's size.
pub const MAX_FILE_BYTES: usize = 2 * 1024 * 1024;

/// Why the bytes of a file are no text. The message has no part of the file, which can be secret.
#[derive(Debug, thiserror::Error)]
#[error("line {line} {flaw}")]
pub struct NotText {
    /// The line of the first flaw, counted from 1.
    pub line: usize,
    /// What is wrong in that line.
    pub flaw: Flaw,
    /// The whole file, with U+FFFD in place of the bytes that cannot be decoded.
    pub lossy: String,
}

/// What is wrong with a line. The message continues a sentence about that line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    /// It has bytes that its encoding does not allow.
    #[error("has bytes that are not UTF-8, such as a letter in Latin-1: save the file as UTF-8")]
    Malformed,
    /// It has the character NUL, which no text has.
    #[error("has zero bytes, as in UTF-16 without a byte order mark: save the file as UTF-8")]
    Nul,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. The text has no mark, and its lines end with
/// `\n`, whether those of the file end with LF, CR LF or CR.
///
/// # Errors
/// The file has another encoding, or is damaged.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let first_flaw = text.char_indices().find_map(|(at, character)| match character {
        '\0' => Some((at, Flaw::Nul)),
        char::REPLACEMENT_CHARACTER if is_malformed => Some((at, Flaw::Malformed)),
        _ => None,
    });
    match first_flaw {
        None => Ok(text),
        Some((at, flaw)) => Err(NotText {
            line: text[..at].matches('\n').count() + 1,
            flaw,
            lossy: text,
        }),
    }
}

/// Reads a file, and [decodes](decode) it.
///
/// # Errors
/// Those of the operating system, [`NotText`] with the kind [`io::ErrorKind::InvalidData`], or
/// [`io::ErrorKind::FileTooLarge`] past [`MAX_FILE_BYTES`].
pub fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(MAX_FILE_BYTES as u64 + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() > MAX_FILE_BYTES {
        let problem = format!("it is larger than the limit of {} MiB", MAX_FILE_BYTES >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
    }
    decode(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a\n\ncaf\u{e9} \u{1f692} \u{fffd}\n";

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn marks_and_line_ends_do_not_change_the_text() {
        for end in ["\n", "\r\n", "\r"] {
            let plain = TEXT.replace('\n', end);
            let marked = format!("\u{feff}{plain}");
            for bytes in [
                utf16(&marked, u16::to_le_bytes),
                utf16(&marked, u16::to_be_bytes),
                marked.into_bytes(),
                plain.into_bytes(),
            ] {
                assert_eq!(decode(&bytes).ok().as_deref(), Some(TEXT), "{bytes:?}");
            }
        }
    }

    #[test]
    fn an_endless_file_is_refused() {
        let error = read(Path::new("/dev/zero")).map_err(|error| error.kind());
        assert_eq!(error, Err(io::ErrorKind::FileTooLarge));
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        for (bytes, expected) in [
            (b"a\rb\r\ncaf\xe9".to_vec(), (3, Flaw::Malformed)),
            (b"\xff\xfea\0\n\0b".to_vec(), (2, Flaw::Malformed)),
            (b"\xff\xfe\0\0a\0\0\0".to_vec(), (1, Flaw::Nul)),
            (utf16(TEXT, u16::to_le_bytes), (1, Flaw::Nul)),
            (utf16(TEXT, u16::to_be_bytes), (1, Flaw::Nul)),
        ] {
            let found = decode(&bytes).map_err(|error| (error.line, error.flaw));
            assert_eq!(found, Err(expected), "{bytes:?}");
        }
    }
}

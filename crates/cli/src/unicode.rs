//! Makes invisible and ambiguous characters visible, and finds names that look the same.
//!
//! Names and reasons can contain any character. A terminal does not show some characters, executes
//! others, and shows "é" the same way whether it is one character or two.

use std::borrow::Cow;

use icu_normalizer::ComposingNormalizerBorrowed;
use icu_properties::props::{DefaultIgnorableCodePoint, GeneralCategory, GeneralCategoryGroup};
use icu_properties::{CodePointMapData, CodePointSetData};

const NFC: ComposingNormalizerBorrowed<'static> = ComposingNormalizerBorrowed::new_nfc();

/// The visible form of a part of a name. Texts that look the same have the same visible form. Nodes
/// use it to warn when a new circuit looks like another one.
pub(crate) fn visible_form(text: &str) -> Cow<'_, str> {
    if text.is_ascii() && text.trim() == text {
        return text.into();
    }
    let visible = text.chars().filter(|c| is_space(*c) || !is_invisible(*c));
    let visible: String = visible.map(|c| if is_space(c) { ' ' } else { c }).collect();
    // Normalized last, because invisible characters between two others prevent their composition.
    NFC.normalize(visible.trim()).into_owned().into()
}

/// Escapes a part of a name like [`escape_text`], and also the spaces at its ends.
pub(crate) fn escape_name(name: &str) -> Cow<'_, str> {
    let trimmed = name.trim_matches(' ');
    if trimmed.len() == name.len() {
        return escape_text(name);
    }
    let leading = name.len() - name.trim_start_matches(' ').len();
    let trailing = name.len() - leading - trimmed.len();
    let spaces = |count| "\\u{20}".repeat(count);
    format!("{}{}{}", spaces(leading), escape_text(trimmed), spaces(trailing)).into()
}

/// Replaces each escape such as `\u{301}` with its character. All other text stays.
pub(crate) fn unescape(text: &str) -> String {
    let mut parts = text.split("\\u{");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let escape = part
            .split_once('}')
            .and_then(|(digits, rest)| Some((char::from_u32(u32::from_str_radix(digits, 16).ok()?)?, rest)));
        match escape {
            Some((letter, rest)) => plain.extend([letter].into_iter().chain(rest.chars())),
            None => plain.extend(["\\u{", part]),
        }
    }
    plain
}

/// Escapes characters that a terminal does not show or that it executes. In a text that is not
/// normalized (NFC), also escapes the characters that normalization changes.
pub(crate) fn escape_text(text: &str) -> Cow<'_, str> {
    escape(text, |_| false)
}

/// Like [`escape_text`], but keeps line breaks and tabs.
pub(crate) fn escape_message(text: &str) -> Cow<'_, str> {
    escape(text, |c| matches!(c, '\n' | '\t'))
}

fn escape(text: &str, keep: impl Fn(char) -> bool) -> Cow<'_, str> {
    if text.chars().all(|c| c == ' ' || c.is_ascii_graphic() || keep(c)) {
        return text.into();
    }
    let is_normalized = NFC.is_normalized(text);
    let is_visible = |c: char| {
        keep(c) || c == ' ' || !(is_invisible(c) || is_space(c)) && (is_normalized || !changes_in_nfc(c))
    };
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match is_visible(c) {
            true => escaped.push(c),
            false => escaped.extend(c.escape_unicode()),
        }
    }
    escaped.into()
}

/// Whether a terminal does not show this character, or executes it.
fn is_invisible(c: char) -> bool {
    let is_ignorable = || CodePointSetData::new::<DefaultIgnorableCodePoint>().contains(c);
    // U+FFF9 to U+FFFB are marks for annotations.
    c.is_control() || ('\u{fff9}'..='\u{fffb}').contains(&c) || is_ignorable()
}

/// Whether this character looks like a space. U+2800 is the Braille pattern without dots.
fn is_space(c: char) -> bool {
    c.is_whitespace() || c == '\u{2800}'
}

/// Whether normalization can change this character, alone or after another one.
fn changes_in_nfc(c: char) -> bool {
    let is_mark = || GeneralCategoryGroup::Mark.contains(CodePointMapData::<GeneralCategory>::new().get(c));
    // The second and third letters of Korean syllables.
    let is_jamo = ('\u{1160}'..='\u{11ff}').contains(&c);
    is_jamo || is_mark() || !NFC.is_normalized(c.encode_utf8(&mut [0; 4]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_that_look_the_same_have_the_same_visible_form() {
        for (one, other) in [
            ("caf\u{e9}", "cafe\u{301}"),
            ("payment_api", "payment\u{200b}_api"),
            ("payment_api", "\u{feff}payment_api"),
            ("payment_api", "payment_api "),
            ("payment api", "payment\u{a0}api"),
            ("payment api", "payment\u{2800}api"),
            ("abc", "\u{202e}abc\u{202c}"),
            ("\u{e9}", "e\u{2060}\u{301}"),
            ("\u{ac01}", "\u{1100}\u{1161}\u{11a8}"),
            ("\u{c5}", "\u{212b}"),
            ("\u{1f468}\u{200d}\u{1f692}", "\u{1f468}\u{1f692}"),
        ] {
            assert_eq!(visible_form(one), visible_form(other), "{one:?} {other:?}");
            assert_ne!(escape_name(one), escape_name(other), "{one:?} {other:?}");
        }
        for (one, other) in [("a", "A"), ("a b", "ab"), ("x2", "x\u{b2}"), ("e", "\u{e9}")] {
            assert_ne!(visible_form(one), visible_form(other), "{one:?} {other:?}");
        }
    }

    #[test]
    fn normalized_text_is_its_own_visible_form_and_is_not_escaped() {
        for plain in [
            "payment_api",
            "a b",
            "caf\u{e9}",
            "\u{439}\u{43e}\u{434}",
            "\u{ac01}",
            "\u{928}\u{93f}",
            "\u{1f692}",
        ] {
            assert_eq!(visible_form(plain), plain);
            assert_eq!(escape_name(plain), plain);
        }
    }

    #[test]
    fn invisible_characters_are_escaped() {
        assert_eq!(escape_name("cafe\u{301}"), "cafe\\u{301}");
        assert_eq!(
            escape_name("\u{439}\u{438}\u{306}"),
            "\u{439}\u{438}\\u{306}",
            "only the character that composes"
        );
        assert_eq!(escape_name("a\u{200b}\u{202e}b"), "a\\u{200b}\\u{202e}b");
        assert_eq!(escape_name(" a "), "\\u{20}a\\u{20}");
        assert_eq!(escape_name("  "), "\\u{20}\\u{20}");
        assert_eq!(escape_text("\u{1b}[31mred\nline"), "\\u{1b}[31mred\\u{a}line");
        assert_eq!(escape_message("\u{1b}[31mred\nline"), "\\u{1b}[31mred\nline");
        assert_eq!(escape_text("a\u{2028}b\u{a0}c"), "a\\u{2028}b\\u{a0}c");
    }
}

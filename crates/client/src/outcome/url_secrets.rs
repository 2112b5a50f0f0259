//! Removes what can be a secret from the URLs in a text: `user:password@`, the query, the fragment
//! and parameters such as `;jsessionid=..`. This is step 2 of "Reasons" in
//! docs/internals/protocol.md.
//!
//! Error texts have URLs in quotes and brackets, several of them without a space, percent-encoded
//! in other URLs, or as a path alone. In doubt, more is removed.

use brama_core::types::text::cut;

/// Only this much of a text is read, so that a long one costs little. A reason has at most 1 KiB.
const MAX_TEXT_BYTES: usize = 64 * 1024;
/// What can follow a URL in a sentence.
const PUNCTUATION: &str = ")]}>.,;:!?#'\"`\\";
const MAX_DECODINGS: u8 = 4;
const DELIMITERS: &[u8] = b"#%/:;=?@";
/// What follows the credentials in the address of a MySQL server.
const NETWORKS: [&str; 4] = ["@tcp(", "@tcp4(", "@tcp6(", "@unix("];

pub(crate) fn removed(text: &str) -> String {
    let beginning = cut(text, MAX_TEXT_BYTES);
    let is_complete = beginning.len() == text.len();
    if is_complete && !text.bytes().any(|byte| matches!(byte, b'/' | b'%' | b'@')) {
        return text.to_owned();
    }
    let is_space = |character| matches!(character, ' ' | '\t' | '\r' | '\n');
    let mut cleaned = String::with_capacity(beginning.len());
    for part in beginning.split_inclusive(is_space) {
        let word = part.trim_end_matches(is_space);
        if !word.contains([':', '%', '?']) {
            cleaned.push_str(word);
        } else if is_complete || word.len() < part.len() {
            cleaned.push_str(&clean_encoded(word, MAX_DECODINGS));
        }
        // Else the end is missing. It may show that the beginning is a password.
        cleaned.push_str(&part[word.len()..]);
    }
    cleaned
}

/// A word is decoded only if that reveals a secret.
fn clean_encoded(word: &str, decodings: u8) -> String {
    let word = clean(word);
    let decoded = decode(&word);
    if decodings > 0 && decoded != word {
        let cleaned = clean_encoded(&decoded, decodings - 1);
        if cleaned != decoded {
            return cleaned;
        }
    }
    word
}

fn clean(word: &str) -> String {
    let body = word.trim_end_matches(|character| PUNCTUATION.contains(character));
    let mut cleaned = without_credentials(body);
    if let Some(scheme_end) = cleaned.find("://")
        && let Some(length) = cleaned[scheme_end..].find(['?', '#', ';'])
    {
        cleaned.truncate(scheme_end + length);
    }
    // A URL without scheme and host: `/charge?key=..`
    if let Some((path, query)) = cleaned.split_once('?')
        && path.contains('/')
        && query.contains('=')
    {
        cleaned.truncate(path.len());
    }
    let at_sign = NETWORKS.iter().filter_map(|network| cleaned.rfind(network)).max();
    if let Some(at_sign) = at_sign
        && let Some(colon) = cleaned[..at_sign].find(':')
    {
        let is_user = |character: char| character.is_ascii_alphanumeric() || "_.-".contains(character);
        let start = cleaned[..colon].trim_end_matches(is_user).len();
        cleaned.replace_range(start..=at_sign, "");
    }
    cleaned + &word[body.len()..]
}

fn without_credentials(word: &str) -> String {
    let authority = |start: usize| word[start..].split(['/', '?', '#']).next().unwrap_or_default();
    let last_at_sign = word.rfind('@');
    let (mut cleaned, mut next) = (String::new(), 0);
    while let Some(length) = word[next..].find("://") {
        cleaned.push_str(&word[next..next + length + 3]);
        next += length + 3;
        next += authority(next).rfind('@').map_or(0, |at_sign| at_sign + 1);
        // A password may have a `/`, `?` or `#` that is not encoded. Then the port is no number.
        if let Some(at_sign) = last_at_sign.filter(|at_sign| *at_sign >= next)
            && !is_host(authority(next))
        {
            next = at_sign + 1;
        }
    }
    cleaned + &word[next..]
}

/// Whether this is `host` or `host:port`.
fn is_host(authority: &str) -> bool {
    let is_number = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    let behind_ipv6 = authority.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    behind_ipv6.is_some_and(|(_, rest)| rest.is_empty() || rest.strip_prefix(':').is_some_and(is_number))
        || authority.split_once(':').is_none_or(|(_, port)| is_number(port))
}

/// Decodes `\/` of JSON and the percent-encoded [`DELIMITERS`], once.
fn decode(mut word: &str) -> String {
    let mut decoded = String::with_capacity(word.len());
    while let Some(first) = word.chars().next() {
        let digits = word.strip_prefix('%').and_then(|rest| rest.get(..2));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        let (character, length) = match byte.filter(|byte| DELIMITERS.contains(byte)) {
            Some(byte) => (char::from(byte), 3),
            None if word.starts_with("\\/") => ('/', 2),
            None => (first, first.len_utf8()),
        };
        decoded.push(character);
        word = &word[length..];
    }
    decoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_cost_little_and_hide_their_secrets() {
        let password = "x".repeat(MAX_TEXT_BYTES);
        let text = format!("refused: http://me:{password}@bank/");
        assert_eq!(removed(&text), "refused: ");
        let began = std::time::Instant::now();
        for part in [
            "http://",
            "/?",
            "%25",
            "://@",
            "\"http://a?",
            "?",
            "a://b:c/",
            "/=?",
            "@",
        ] {
            removed(&part.repeat(MAX_TEXT_BYTES / part.len()));
        }
        // It takes milliseconds. In quadratic time, it would take minutes.
        assert!(began.elapsed() < std::time::Duration::from_secs(10));
    }
}

//! Shortens text from users to a limit in bytes.

/// The longest start of `text` that has at most `max_bytes` bytes and ends between two characters.
pub fn cut(text: &str, max_bytes: usize) -> &str {
    &text[..text.floor_char_boundary(max_bytes)]
}

//! Shortens text from users to a limit in bytes.

/// The longest start of `text` that has at most `max_bytes` bytes and ends between two characters.
pub fn cut(text: &str, max_bytes: usize) -> &str {
    let mut end = text.len().min(max_bytes);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

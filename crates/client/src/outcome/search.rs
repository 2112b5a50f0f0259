//! Searches in the text of an error, for each failing call.
//!
//! The standard library prepares a search, which takes longer than to read a short text.

/// The text before and after each `word`. `mark` is a byte of the word that is rare in texts.
#[inline]
pub(super) fn around<'a>(text: &'a str, word: &str, mark: u8) -> impl Iterator<Item = (&'a str, &'a str)> {
    let (offset, mut next) = (word.bytes().position(|byte| byte == mark), 0);
    let marks = std::iter::from_fn(move || {
        next += position(&text.as_bytes()[next..], mark)? + 1;
        Some(next - 1)
    });
    marks.filter_map(move |at| {
        let (before, rest) = text.split_at_checked(at.checked_sub(offset?)?)?;
        Some((before, rest.strip_prefix(word)?))
    })
}

/// The texts of an error and its causes, as `text.split(": ")`.
#[inline]
pub(super) fn causes(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = Some(text);
    std::iter::from_fn(move || match around(rest?, ": ", b':').next() {
        Some((cause, after)) => rest.replace(after).and(Some(cause)),
        None => rest.take(),
    })
}

/// The position of the first `wanted`. It compares eight bytes at once.
#[inline]
fn position(bytes: &[u8], wanted: u8) -> Option<usize> {
    const ONES: u64 = u64::MAX / 0xff;
    let (chunks, rest) = bytes.as_chunks();
    for (number, chunk) in chunks.iter().enumerate() {
        let difference = u64::from_le_bytes(*chunk) ^ (ONES * u64::from(wanted));
        // The lowest bit that is set is in the first byte that is 0.
        let zeros = difference.wrapping_sub(ONES) & !difference & (ONES << 7);
        if zeros != 0 {
            return Some(8 * number + zeros.trailing_zeros() as usize / 8);
        }
    }
    Some(8 * chunks.len() + rest.iter().position(|byte| *byte == wanted)?)
}

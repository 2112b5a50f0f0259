//! Finds the end of a request's body, so that the screen knows where the next head begins.
//!
//! hyper decodes the body. This accepts no chunked body that hyper would end at another byte.

/// What the next byte of a body is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Body {
    #[default]
    Ended,
    /// So many bytes of a body with a length are left.
    Left(u64),
    /// The first digit of a chunk's size.
    Chunk,
    Size(u64),
    /// The rest of the line with this size.
    Extension(u64),
    SizeLf(u64),
    Data(u64),
    DataCr,
    DataLf,
    /// The start of a trailer, or of the empty line.
    Line,
    Trailer,
    TrailerLf,
    LastLf,
    /// The chunks are invalid.
    Broken,
}

impl Body {
    pub(crate) fn of_length(length: u64) -> Self {
        if length == 0 {
            Self::Ended
        } else {
            Self::Left(length)
        }
    }

    /// Returns how many of these bytes belong to the body.
    pub(crate) fn follow(&mut self, bytes: &[u8]) -> usize {
        let mut at = 0;
        while let Some(byte) = bytes.get(at) {
            let (next, taken) = match *self {
                Self::Ended | Self::Broken => break,
                Self::Left(left) | Self::Data(left) => {
                    let taken = usize::try_from(left).unwrap_or(usize::MAX).min(bytes.len() - at);
                    let next = match (*self, left - taken as u64) {
                        (Self::Left(_), left) => Self::of_length(left),
                        (_, 0) => Self::DataCr,
                        (_, left) => Self::Data(left),
                    };
                    (next, taken)
                }
                state => (state.after(*byte), 1),
            };
            *self = next;
            at += if next == Self::Broken { 0 } else { taken };
        }
        at
    }

    fn after(self, byte: u8) -> Self {
        let digit = char::from(byte).to_digit(16).map(u64::from);
        match (self, byte, digit) {
            (Self::Chunk, _, Some(digit)) => Self::Size(digit),
            (Self::Size(size), _, Some(digit)) if size >> 60 == 0 => Self::Size(size << 4 | digit),
            (Self::Size(size), b';' | b' ' | b'\t', _) => Self::Extension(size),
            (Self::Size(size) | Self::Extension(size), b'\r', _) => Self::SizeLf(size),
            (Self::SizeLf(0) | Self::TrailerLf, b'\n', _) => Self::Line,
            (Self::SizeLf(size), b'\n', _) => Self::Data(size),
            (Self::DataCr, b'\r', _) => Self::DataLf,
            (Self::DataLf, b'\n', _) => Self::Chunk,
            (Self::Line, b'\r', _) => Self::LastLf,
            (Self::Trailer, b'\r', _) => Self::TrailerLf,
            (Self::LastLf, b'\n', _) => Self::Ended,
            (_, b'\n', _) => Self::Broken,
            (Self::Extension(_), _, _) => self,
            (Self::Line | Self::Trailer, _, _) => Self::Trailer,
            _ => Self::Broken,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_ends_at_the_same_byte_however_it_is_split() {
        let bytes = b"5;a=b\r\n0\r\n\r\n\r\nA \r\n0123456789\r\n00\r\nSum: 1\r\n\r\nGET";
        for size in 1..bytes.len() {
            let mut body = Body::Chunk;
            let taken: usize = bytes.chunks(size).map(|part| body.follow(part)).sum();
            assert_eq!((body, &bytes[taken..]), (Body::Ended, &b"GET"[..]));
        }
    }

    #[test]
    fn ambiguous_chunks_are_broken() {
        let sizes = ["\r\n", "-1", "0x1", "1\n", "1;a\n", "1\rx", "10000000000000000"];
        for text in sizes
            .into_iter()
            .chain(["1\r\nab", "1\r\na\n", "0\r\n\n", "0\r\na: b\n"])
        {
            let mut body = Body::Chunk;
            body.follow(text.as_bytes());
            assert_eq!(body, Body::Broken, "{text:?}");
        }
    }
}

//! Tells HTTP/2 from HTTP/1.1 by the first bytes of a connection.

/// The first bytes of every HTTP/2 connection.
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The protocol of a connection, as far as the bytes received so far show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DetectedProtocol {
    /// The client has sent this many bytes of the HTTP/2 preface, and nothing else.
    Undetermined(usize),
    Http1,
    Http2,
}

impl DetectedProtocol {
    /// The protocol after the client has sent more bytes.
    pub(crate) fn after(self, bytes: &[u8]) -> Self {
        let Self::Undetermined(matched) = self else {
            return self;
        };
        let expected = &PREFACE[matched..];
        let common = expected.len().min(bytes.len());
        if expected[..common] != bytes[..common] {
            Self::Http1
        } else if common == expected.len() {
            Self::Http2
        } else {
            Self::Undetermined(matched + common)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detect(parts: &[&[u8]]) -> DetectedProtocol {
        let begin = DetectedProtocol::Undetermined(0);
        parts.iter().fold(begin, |protocol, part| protocol.after(part))
    }

    #[test]
    fn http_2_is_detected_after_the_whole_preface() {
        assert_eq!(detect(&[b"P"]), DetectedProtocol::Undetermined(1));
        assert_eq!(detect(&[b"PRI * HTTP"]), DetectedProtocol::Undetermined(10));
        assert_eq!(
            detect(&[b"PRI * HTTP", b"/2.0\r\n\r\nSM\r\n\r\n\0\0"]),
            DetectedProtocol::Http2
        );
        assert_eq!(detect(&[b"GET / HTTP/1.1\r\n"]), DetectedProtocol::Http1);
        assert_eq!(detect(&[b"P", b"OST / HTTP/1.1\r\n"]), DetectedProtocol::Http1);
        assert_eq!(detect(&[b"PRI * HTTP/2.0\r\n\r\nSN"]), DetectedProtocol::Http1);
    }
}

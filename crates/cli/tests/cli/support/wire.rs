//! Writes gRPC messages that no generated type can express.

use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint};

/// A message with the prefix of gRPC.
pub(crate) fn framed(message: &[u8]) -> Bytes {
    [&[0], (message.len() as u32).to_be_bytes().as_slice(), message]
        .concat()
        .into()
}

/// A field that has a length.
pub(crate) fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_key(number, WireType::LengthDelimited, &mut bytes);
    encode_varint(content.len() as u64, &mut bytes);
    bytes.extend_from_slice(content);
    bytes
}

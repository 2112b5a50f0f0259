//! Messages of `brama.v1` as JSON, for the command line and for HTTP. Scripts read this format, so
//! it is stable.
//!
//! Fields have the names of the `.proto` files. Enum values are lower case without the prefix of
//! their type (`half_open`), times are RFC 3339, and bytes (permits) are hexadecimal. An `optional`
//! field is left out if it is not set; all other fields are always present. Numbers are numbers,
//! also those with 64 bits.
//!
//! [`MessageType::write`] and [`MessageType::read`] convert between JSON and *encoded* messages, so
//! they need no code for each type, and no copy of the message. They follow tables that
//! [`schema`] builds from the descriptors.

mod counts;
mod lenient;
mod nulls;
mod read;
mod schema;
#[cfg(test)]
mod tests;
mod write;

use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{DescriptorPool, FileDescriptor};

pub use self::counts::check_json_counts;
pub use self::lenient::{Repairs, with_valid_unicode};
pub use self::nulls::accepts_null;
pub use self::read::JsonError;
pub use self::schema::{MessageType, enum_name};
pub use self::write::Malformed;

/// The HTTP rules of `brama.v1`: a service configuration in the format of `google.api.Service`.
///
/// They are not options in the `.proto` files. Otherwise, every client that is generated from these
/// files would need the package `google.api`.
pub const HTTP_RULES: &str = include_str!("../proto/brama/v1/http_rules.json");

/// The descriptors of `brama.v1`, with comments.
pub static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(crate::DESCRIPTORS).expect("compiled descriptors are valid"));

/// Appends the JSON object of a message of type `brama.v1.<name>` to `out`.
///
/// # Errors
/// [`Malformed`] if `message` has another type, or if there is none with this name.
pub fn write_message(name: &str, message: &impl Message, out: &mut Vec<u8>) -> Result<(), Malformed> {
    let message_type = MessageType::named(&format!("brama.v1.{name}")).ok_or(Malformed)?;
    message_type.write(&message.encode_to_vec(), out)
}

/// The comment of an element of a `.proto` file.
#[doc(hidden)]
pub fn comment(file: &FileDescriptor, path: &[i32]) -> Option<String> {
    let info = file.file_descriptor_proto().source_code_info.as_ref()?;
    let location = info.location.iter().find(|location| location.path == path)?;
    let comment = location
        .leading_comments
        .as_ref()
        .or(location.trailing_comments.as_ref())?;
    let lines: Vec<_> = comment
        .lines()
        .map(|line| line.strip_prefix(' ').unwrap_or(line))
        .collect();
    Some(lines.join("\n").trim().to_owned())
}

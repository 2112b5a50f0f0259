//! Conversions between messages and core types.
//!
//! Conversions to core types check all values. The errors name the field by its path in the
//! message.

/// Implements `From` for a struct whose fields have the same names and types as those of another.
/// `A => B` converts in one direction, and `A, B` in both.
macro_rules! same_fields {
    ($from:ty => $to:ty { $($field:ident),* }) => {
        impl From<&$from> for $to {
            fn from(value: &$from) -> Self {
                Self { $($field: value.$field),* }
            }
        }

        impl From<$from> for $to {
            fn from(value: $from) -> Self {
                Self::from(&value)
            }
        }
    };
    ($own:ty, $message:ty { $($field:ident),* }) => {
        same_fields!($own => $message { $($field),* });
        same_fields!($message => $own { $($field),* });
    };
}

/// Implements `From` for an enum whose variants have the same names as those of another. `else`
/// names the value for variants that the protocol does not have yet.
macro_rules! same_variants {
    ($from:ident => $to:ty { $($variant:ident),* } $(else $other:ident)?) => {
        impl From<$from> for $to {
            fn from(value: $from) -> Self {
                match value {
                    $($from::$variant => Self::$variant,)*
                    $(_ => Self::$other,)?
                }
            }
        }
    };
}

mod access;
mod condition;
mod control;
mod deployment;
mod division;
mod effects;
mod entries;
mod event;
mod facts;
mod from_proto;
mod incident;
mod layers;
mod mode;
mod option_value;
mod policy;
mod report;
mod selector;
#[cfg(test)]
mod tests;
mod text;
mod to_proto;
mod webhook;

pub use access::*;
pub use condition::*;
pub use control::*;
pub use deployment::*;
pub use division::*;
pub use effects::*;
pub use entries::*;
pub use event::*;
pub use from_proto::*;
pub use incident::*;
pub use layers::*;
pub use mode::*;
pub use option_value::expiry;
pub use policy::*;
pub use report::*;
pub use selector::*;
pub use text::*;
pub use to_proto::*;
pub use webhook::*;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use brama_core::ClusterTime;

/// The end of the year 9999, the latest time that RFC 3339 can express.
const MAX_SECONDS: u64 = 253_402_300_799;

/// Converts a cluster time to a timestamp.
pub fn timestamp(time: ClusterTime) -> prost_types::Timestamp {
    let micros = time.as_micros();
    prost_types::Timestamp {
        seconds: i64::try_from(micros / 1_000_000).unwrap_or(i64::MAX),
        // Less than a second, so it fits.
        nanos: ((micros % 1_000_000) * 1000) as i32,
    }
}

/// Converts a timestamp to a cluster time. Times before 1970 become 1970.
pub fn cluster_time(timestamp: &prost_types::Timestamp) -> ClusterTime {
    let seconds = u64::try_from(timestamp.seconds).unwrap_or(0);
    let micros = u64::try_from(timestamp.nanos).unwrap_or(0) / 1000;
    ClusterTime::from_micros(seconds.saturating_mul(1_000_000).saturating_add(micros))
}

/// Converts a timestamp for the clock of this machine. Times before 1970 become 1970, and times
/// after the year 9999 its end.
pub fn system_time(timestamp: &prost_types::Timestamp) -> SystemTime {
    let seconds = u64::try_from(timestamp.seconds).unwrap_or(0).min(MAX_SECONDS);
    let nanos = u32::try_from(timestamp.nanos).unwrap_or(0).min(999_999_999);
    UNIX_EPOCH + Duration::new(seconds, nanos)
}

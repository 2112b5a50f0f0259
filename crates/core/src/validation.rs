//! Checks values against their limits.
//!
//! Each check returns a [`Refusal::InvalidArgument`] that names the field and the problem. The
//! checks are apart from the types that they check: a [`Refusal`] can contain a circuit, and a
//! circuit contains these types.
//!
//! The texts of the problems must not change: at
//! [`FeatureLevel::FIRST`](crate::FeatureLevel::FIRST) they are part of the state hash.
//!
//! [`Refusal`]: crate::Refusal
//! [`Refusal::InvalidArgument`]: crate::Refusal::InvalidArgument

mod access;
mod bulk;
mod command;
mod entries;
mod level;
mod option;
mod policy;
mod profile;
mod report;
mod text;
mod webhook;

pub(crate) use self::command::validate;
pub use self::text::check_reason;

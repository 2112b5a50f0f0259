//! What operators change: policies, profiles and modes, of one circuit or of many.

pub(crate) mod bulk;
pub(crate) mod configure;
pub(crate) mod modes;
pub(crate) mod profiles;

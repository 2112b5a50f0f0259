//! Selectors in requests.

use std::collections::HashSet;

use brama_core::Refusal;
use brama_core::selector::Selector;
use brama_proto::v1;

use crate::types::error::Error;

/// Checks a selector, and converts it.
///
/// # Errors
/// [`Error::InvalidArgument`].
pub(crate) fn to_proto(selector: &Selector) -> Result<v1::Selector, Error> {
    selector
        .validate()
        .map_err(|refusal| refusal.within("selector"))?;
    let keys: HashSet<_> = selector.metadata.iter().map(|(key, _)| key).collect();
    if keys.len() < selector.metadata.len() {
        // The message has one pattern for each key.
        return Err(Refusal::invalid("selector.metadata", "has two conditions for the same key").into());
    }
    Ok(selector.into())
}

/// As [`to_proto`], for a subscription or a profile.
pub(crate) fn to_lasting_proto(selector: &Selector) -> Result<v1::Selector, Error> {
    (selector.validate_standing()).map_err(|refusal| refusal.within("selector"))?;
    to_proto(selector)
}

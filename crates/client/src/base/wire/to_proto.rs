//! Conversions from core types to messages, where `brama_proto` has none.

use brama_core::Refusal;
use brama_core::command::bulk::BulkAction;
use brama_proto::v1;
use brama_proto::v1::bulk_request::Action;

use crate::types::error::Error;

/// A request that has only this action.
pub(crate) fn bulk_action(action: &BulkAction) -> Result<v1::BulkRequest, Error> {
    let action = match action {
        BulkAction::Unregister { force } => {
            return Ok(v1::BulkRequest {
                unregister: Some(v1::BulkUnregister { force: *force }),
                ..Default::default()
            });
        }
        BulkAction::Open { expiry } => Action::Open(v1::BulkOpen {
            expiry: expiry.map(Into::into),
        }),
        BulkAction::Close => Action::Close(v1::BulkClose {}),
        BulkAction::Reset => Action::Reset(v1::BulkReset {}),
        BulkAction::SetMode { mode, duration_ms } => Action::SetMode(v1::BulkSetMode {
            mode: v1::Mode::from(*mode).into(),
            duration_ms: *duration_ms,
        }),
        BulkAction::Configure { set, clear } => Action::Configure(v1::BulkConfigure {
            policy: Some((&**set).into()),
            clear: brama_proto::convert::option_names(clear),
            manual_only: false,
        }),
        _ => return Err(Refusal::invalid("action", "is not known to this client").into()),
    };
    Ok(v1::BulkRequest {
        action: Some(action),
        ..Default::default()
    })
}

//! Prints messages as JSON.

use std::io::Write;

use brama_proto::{json, v1};

use crate::exit::{CommandError, CommandResult};

/// A message with its name in `brama.v1`.
pub(crate) trait Named: prost::Message {
    const NAME: &str;
}

macro_rules! named {
    ($($message:ident)*) => {
        $(impl Named for v1::$message {
            const NAME: &str = stringify!($message);
        })*
    };
}

named! {
    AcquireResponse AvailableResponse BulkResponse Circuit ClusterStatusResponse ConfigureResponse
    CreateTokenResponse Event GetConfigResponse ListTokensResponse ManualResponse MembershipResponse
    OutcomeResponse PreviewBulkResponse Profile PutProfileResponse ReadHistoryResponse RegisterResponse
    RemoveProfileResponse ReportResponse RevokeTokenResponse SetModeResponse StatusResponse
    SubscribeResponse Token TransferLeaderResponse TryPolicyResponse UnregisterResponse UpgradeResponse
    WatchResponse EffectivePolicy Limits
}

named! {
    AddWebhookResponse CircuitIncident Client ListCallersResponse ListWebhooksResponse
    RemoveWebhookResponse TestWebhookResponse WebhookResponse
}

named! { ApplyPoliciesResponse ExportPoliciesResponse KeptSettings }

pub(crate) fn print_json<M: Named>(message: &M) -> CommandResult {
    print_json_lines([message])
}

pub(crate) fn print_json_lines<'a, M: Named + 'a>(
    messages: impl IntoIterator<Item = &'a M>,
) -> CommandResult {
    print_between("", "\n", messages)
}

/// As [`print_json_lines`], with each message as the only field of an object.
pub(crate) fn print_wrapped<'a, M: Named + 'a>(
    field: &str,
    messages: impl IntoIterator<Item = &'a M>,
) -> CommandResult {
    print_between(&format!("{{\"{field}\":"), "}\n", messages)
}

fn print_between<'a, M: Named + 'a>(
    before: &str,
    after: &str,
    messages: impl IntoIterator<Item = &'a M>,
) -> CommandResult {
    let mut lines = Vec::new();
    for message in messages {
        lines.extend(before.as_bytes());
        let written = json::write_message(M::NAME, message, &mut lines);
        written.map_err(|error| CommandError::general(format!("internal error: {error}")))?;
        lines.extend(after.as_bytes());
    }
    let mut out = std::io::stdout().lock();
    out.write_all(&lines)?;
    Ok(out.flush()?)
}

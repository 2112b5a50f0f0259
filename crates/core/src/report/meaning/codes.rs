//! The error codes of gRPC and of providers' APIs.

use super::{Finding, Meaning};
use crate::limits::MAX_CLASS_BYTES;

/// The known codes. Most say something else than their usual status, or come without one. A code
/// that providers use with several meanings, such as `invalid_request_error`, does not belong here.
///
/// A cancelled transaction of DynamoDB has a code for each item. `ConditionalCheckFailed` is left
/// to the status 400, so that it hides no throttled item.
pub const CODES: [(Meaning, &[&str]); 4] = [
    (
        Meaning::WrongRequest,
        &[
            "ABORTED",
            "ALREADY_EXISTS",
            "FAILED_PRECONDITION",
            "INVALID_ARGUMENT",
            "NOT_FOUND",
            "OUT_OF_RANGE",
            "card_declined",
            "card_error",
            "expired_card",
            "incorrect_cvc",
            "incorrect_number",
            "resource_missing",
            "context_length_exceeded",
            "model_not_found",
            "not_found_error",
            "ConditionalCheckFailedException",
            "NoSuchKey",
            "ResourceNotFoundException",
            "ValidationException",
            "channel_not_found",
        ],
    ),
    (
        Meaning::Throttled,
        &[
            "RESOURCE_EXHAUSTED",
            "rate_limit",
            "rate_limit_exceeded",
            "rate_limit_error",
            "rate_limited",
            "userRateLimitExceeded",
            "AbuseRateLimitError",
            "RateLimitExceededException",
            "BandwidthLimitExceeded",
            "EC2ThrottledException",
            "LimitExceededException",
            "PriorRequestNotComplete",
            "ProvisionedThroughputExceededException",
            "RequestLimitExceeded",
            "RequestThrottled",
            "RequestThrottledException",
            "ServerBusy",
            "SlowDown",
            "ThrottledException",
            "Throttling",
            "ThrottlingException",
            "TooManyRequests",
            "TooManyRequestsException",
            "KmsThrottled",
            "KMSThrottling",
            "KMSThrottlingException",
            "OverLimit",
            "ProvisionedThroughputExceeded",
            "Throttled",
            "ThrottlingError",
            "TooManyUpdates",
            "TransactionInProgressException",
        ],
    ),
    (
        Meaning::Timeout,
        &[
            "DEADLINE_EXCEEDED",
            "RequestTimeout",
            "RequestTimeoutException",
            "ModelTimeoutException",
            "StatementTimeoutException",
        ],
    ),
    (
        Meaning::Failure,
        &[
            "insufficient_quota",
            "billing_error",
            "billing_hard_limit_reached",
            "billing_not_active",
            "overloaded_error",
            "authentication_error",
            "invalid_api_key",
            "api_key_expired",
            "API_KEY_INVALID",
            "keyInvalid",
            "invalid_client",
            "AccessDeniedException",
            "ExpiredToken",
            "ExpiredTokenException",
            "InvalidSignatureException",
            "InvalidToken",
            "UnrecognizedClientException",
            // AWS sends these with 400 or 404, although they hit all requests.
            "AccountSendingPausedException",
            "AccountSuspendedException",
            "ConfigurationSetSendingPausedException",
            "SendingPausedException",
            "AWS.SimpleQueueService.NonExistentQueue",
            "QueueDoesNotExist",
            "NoSuchBucket",
            "DatabaseResumingException",
            "InvalidSecurity",
            "KMSAccessDenied",
            "KMSAccessDeniedException",
            "KMSDisabled",
            "KMSDisabledException",
            "KMSInvalidKeyUsage",
            "KMSInvalidState",
            "KMSInvalidStateException",
            "KMSNotFound",
            "KMSNotFoundException",
            "KMSOptInRequired",
            // Slack's token is not valid.
            "account_inactive",
            "invalid_auth",
            "not_authed",
            "token_revoked",
        ],
    ),
];

/// The classes and codes of APIs that say the same as a missing row or a violated constraint.
pub(super) const ROUTINE: &[&str] = &[
    "304",
    "409",
    "ABORTED",
    "ALREADY_EXISTS",
    "ConditionalCheckFailedException",
    "NoSuchKey",
];

/// Slack's client errors, which have the status 200 or none. Beside another status, the same words
/// can mean a failure: a 401 with `user_not_found` is a deleted account.
pub(super) const SLACK: &[&str] = &[
    "already_archived",
    "already_in_channel",
    "already_pinned",
    "already_reacted",
    "already_starred",
    "bad_image",
    "bad_timestamp",
    "bot_not_found",
    "cant_archive_general",
    "cant_delete_file",
    "cant_delete_message",
    "cant_invite",
    "cant_invite_self",
    "cant_kick_from_general",
    "cant_kick_self",
    "cant_leave_general",
    "cant_update_message",
    "comment_not_found",
    "edit_window_closed",
    "file_comment_not_found",
    "file_deleted",
    "file_not_found",
    "invalid_arguments",
    "invalid_blocks",
    "invalid_blocks_format",
    "invalid_channel",
    "invalid_cursor",
    "invalid_name",
    "invalid_name_maxlength",
    "invalid_name_punctuation",
    "invalid_name_required",
    "invalid_name_specials",
    "invalid_scheduled_message_id",
    "invalid_time",
    "invalid_timestamp",
    "invalid_trigger",
    "invalid_ts_latest",
    "invalid_ts_oldest",
    "invalid_user",
    "is_archived",
    "message_not_found",
    "method_not_supported_for_channel_type",
    "msg_too_long",
    "name_taken",
    "no_item_specified",
    "no_reaction",
    "no_text",
    "not_archived",
    "not_in_channel",
    "not_pinnable",
    "not_pinned",
    "not_starred",
    "thread_not_found",
    "time_in_past",
    "time_too_far",
    "too_many_attachments",
    "too_many_emoji",
    "too_many_reactions",
    "too_many_users",
    "trigger_exchanged",
    "trigger_expired",
    "user_disabled",
    "user_not_found",
    "user_not_in_channel",
    "user_not_visible",
    "users_not_found",
];

/// The finding for a known code that comes with this status.
pub(super) fn find(code: &str, status: u32) -> Option<Finding> {
    if matches!(status, 0 | 200)
        && let Some(known) = SLACK.iter().find(|known| **known == code)
    {
        return Some(Finding::named(Meaning::WrongRequest, known));
    }
    CODES.iter().find_map(|(meaning, codes)| {
        let known = codes.iter().find(|known| spells(code, known))?;
        Some(Finding::named(*meaning, known))
    })
}

/// Ignores case and underscores, because SDKs spell one code as `NotFound` and as `not_found`.
pub(super) fn spells(code: &str, known: &str) -> bool {
    fn letters(text: &str) -> impl Iterator<Item = u8> {
        text.bytes()
            .filter(|byte| *byte != b'_')
            .map(|byte| byte.to_ascii_lowercase())
    }
    code.len() <= MAX_CLASS_BYTES && letters(known).eq(letters(code))
}

//! Rejections that a leader sends to a follower, and how they are written on the wire.

use brama_core::command::reply::Refusal;
use brama_proto::internal as pb;

use crate::errors::ProposeError;

/// Why the leader rejected a forwarded request. Nothing was appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub(crate) reason: RejectionReason,
    /// For people.
    pub(crate) message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RejectionReason {
    /// Too many commands wait on the leader.
    Overloaded,
    /// The leader's disk is full.
    NoRoom,
    /// The command is invalid.
    Command,
    /// The membership change is not possible.
    Membership,
    /// The caller's token has ended.
    Token,
    /// The leader does not know the request, or this node does not know the reason.
    Request,
}

/// The names on the wire. They never change.
const NAMES: [(RejectionReason, &str); 6] = [
    (RejectionReason::Overloaded, "overloaded"),
    (RejectionReason::NoRoom, "no room"),
    (RejectionReason::Command, "command"),
    (RejectionReason::Membership, "membership"),
    (RejectionReason::Token, "token"),
    (RejectionReason::Request, "request"),
];

impl Rejection {
    pub(crate) fn new(reason: RejectionReason, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
        }
    }

    /// The error that the caller of the follower gets for a command.
    pub(crate) fn into_propose_error(self) -> ProposeError {
        match self.reason {
            RejectionReason::Overloaded => ProposeError::Overloaded,
            RejectionReason::NoRoom => ProposeError::NoRoom,
            RejectionReason::Token => ProposeError::TokenEnded,
            RejectionReason::Command | RejectionReason::Membership | RejectionReason::Request => {
                Refusal::invalid("command", self.message).into()
            }
        }
    }
}

impl From<Rejection> for pb::Refused {
    fn from(rejection: Rejection) -> Self {
        let named = NAMES.iter().find(|(reason, _)| *reason == rejection.reason);
        Self {
            kind: named.map_or("request", |(_, name)| name).into(),
            message: rejection.message,
        }
    }
}

impl From<pb::Refused> for Rejection {
    fn from(refused: pb::Refused) -> Self {
        let named = NAMES.iter().find(|(_, name)| *name == refused.kind);
        Self {
            reason: named.map_or(RejectionReason::Request, |(reason, _)| *reason),
            message: refused.message,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_has_its_name_on_the_wire() {
        for (reason, name) in NAMES {
            let rejection = Rejection::new(reason, "why");
            let refused = pb::Refused::from(rejection.clone());
            assert_eq!((refused.kind.as_str(), refused.message.as_str()), (name, "why"));
            assert_eq!(Rejection::from(refused), rejection);
        }
    }

    #[test]
    fn an_unknown_reason_keeps_its_message() {
        let refused = pb::Refused {
            kind: "of a later version".into(),
            message: "why".into(),
        };
        let rejection = Rejection::from(refused);
        assert_eq!(rejection, Rejection::new(RejectionReason::Request, "why"));
        let error = rejection.into_propose_error();
        assert!(error.to_string().contains("why"), "{error}");
    }
}

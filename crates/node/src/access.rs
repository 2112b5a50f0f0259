//! Access control on the port for clients of a node with `[security]`.
//!
//! ```text
//! request  ->  who sends it   token, session or certificate     [claim], [grants]
//!          ->  is it allowed? role and scopes, by method        [rules]
//!          ->  service        with the caller beside it         [caller]
//!          ->  response       a stream ends with these rights   [stream_guard]
//! ```
//!
//! [`control`] runs these steps. Tokens are part of the replicated state, and the leader checks
//! those of changes again. Without `[security]`, none of this runs: a request costs a look at one
//! value.

mod caller;
mod claim;
mod control;
mod grants;
mod origin;
mod owner;
mod peer;
mod port;
mod profiles;
mod rate_limit;
mod rules;
mod session;
mod stream_guard;
mod unprotected;

pub(crate) use self::caller::{
    Caller, authorize, check_circuit, current, includes, is_public, limited, limited_rights, may_operate,
    stream_permit, token,
};
pub(crate) use self::claim::SessionCookie;
pub(crate) use self::control::AccessControl;
pub(crate) use self::origin::Origin;
pub(crate) use self::owner::write_owner_token;
pub(crate) use self::port::PortAccess;
pub(crate) use self::profiles::{hides_profile, sees_profile, without_details};
pub(crate) use self::rules::is_for_observers;

//! The Rust client of Brama. With it, the replicas of a service share their circuit breakers.
//!
//! ```no_run
//! # async fn charge() -> Result<u32, std::io::Error> { Ok(1) }
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use brama_client::{CallError, Client, Policy};
//!
//! let endpoints = ["10.0.0.1:7401", "10.0.0.2:7401", "10.0.0.3:7401"];
//! let client = Client::builder().endpoints(endpoints).connect_lazy()?;
//! let payments = client.circuit("payment_api");
//! payments.declare(Policy::new().adaptive(true)).await?;
//!
//! match payments.call(charge()).await {
//!     Ok(receipt) => println!("paid: {receipt}"),
//!     Err(CallError::Rejected { retry_after, .. }) => println!("retry in {retry_after:?}"),
//!     Err(CallError::Inner(error)) => println!("the call failed: {error}"),
//!     Err(CallError::Cluster(error)) => println!("the call was not made: {error}"),
//! }
//! client.close().await;
//! # Ok(()) }
//! ```
//!
//! # Overview
//! - [`Client`] connects to the cluster, and [`Circuit`] is a handle for one circuit. Clones of
//!   both are cheap.
//! - [`Circuit::call`] guards a call, and [`Circuit::call_within`] one with a time limit.
//!   [`Circuit::try_acquire`] and [`Permit`] are its parts, for
//!   other kinds of calls. [`Circuit::wrap`] guards a tower service, and `#[circuit_breaker]` a
//!   function.
//! - [`Circuit::call_stream`] guards a stream, and [`Circuit::call_http`] a response with its body.
//! - [`Client::subscribe`] and [`Client::watch`] return events.
//! - [`Client::session`] reports outcomes that the program has counted itself.
//! - [`Circuit::set_mode`], [`Client::bulk`] and [`Client::put_profile`] are for operators.
//! - [`blocking`] is for programs without tokio. Everything else needs a tokio runtime.
//! - The feature `testing` has a cluster for the tests of your program.
//! - `REFERENCE.md`, beside this crate's `Cargo.toml`, has the settings, errors and limits.
//!
//! # How it works
//! - The client caches the state of the circuits in use, and the cluster sends changes. So a call
//!   of a closed circuit needs no request: the decision is one atomic read.
//! - Outcomes are summed up for each circuit and reported in batches, exactly once.
//! - While the cluster is unreachable, the client decides as [`OnUnreachable`] says.
//!   [`Client::health`] shows whether that is so.
//! - The client uses one node, and continues with the next one when it fails. Requests that may
//!   have been applied are retried only if applying them twice changes nothing.

// The layers of clients/README.md, from the bottom. A module imports only those before it, and a
// test checks that. `types` belongs to `base`. It keeps its path, which the names of errors have.
mod types;

mod base;

mod outcome;

#[doc(hidden)]
pub mod admission;

mod transport;

mod session;

// The public API.
mod events;

mod client;

mod calls;
mod control;

pub mod blocking;

#[cfg(feature = "macros")]
mod global;

#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
#[cfg(feature = "testing")]
pub mod testing;

pub use brama_core::circuit::StateName;
pub use brama_core::command::bulk::BulkAction;
pub use brama_core::command::query::{Availability, CircuitStatus, Totals, WindowFigures};
pub use brama_core::command::reply::{Admission, BatchReply, ItemReply, Kept};
pub use brama_core::command::{Caller, ClientName, IfExists, PermitId};
/// The name under which 0.14.0 had the kinds that were added after the first release.
pub use brama_core::event::EventKind as EventSubkind;
pub use brama_core::event::incident::{
    Ending as IncidentEnding, Goodput, Incident, LimitEffect, SuspendedFleet, Trigger,
};
pub use brama_core::event::{
    Cause, DecidingRule, Event, EventDetails, EventKind, ModeChange, RuleKind, ShadowStates,
};
pub use brama_core::layers::profile::{Profile, ProfileStatus};
pub use brama_core::policy::{
    ClassRule, ClassRules, EffectivePolicy, Expiry, ExpiryStrategy, GlobalOptions, InheritedOptions, Origin,
    Policy, PolicyChange, PolicyOption, Window,
};
pub use brama_core::report::meaning::{Finding, Meaning};
pub use brama_core::report::{
    CallResults, FailureTimes, Load, OfflineCalls, Order, Outcome, ReportDetails, Sample,
};
pub use brama_core::selector::{Pattern, Selector};
pub use brama_core::status::condition::Condition;
/// What decides about the calls through a circuit. [`Mode`] is the mode of a client.
pub use brama_core::status::mode::{Mode as CircuitMode, ModeStatus, ReplacedMode, UnderlyingState};
pub use brama_core::status::shedding::{RunningLimit, Shedding, SheddingCause};
pub use brama_core::{CircuitName, ClusterTime, Metadata, Name, Summary};

pub use crate::admission::OnUnreachable;
pub use crate::calls::admission::{Decision, TryAcquire};
#[cfg(feature = "tower")]
pub use crate::calls::body::GuardedHttp;
#[cfg(feature = "tower")]
pub use crate::calls::classified::HttpStatusAndHeaders;
#[cfg(feature = "tower")]
pub use crate::calls::layer::{
    CircuitLayer, Classify, ErrorIsFailure, GrpcStatus, Guarded, GuardedFuture, HttpStatus, HttpStatusBy,
};
pub use crate::calls::permit::{OwnedPermit, Permit};
pub use crate::calls::stream::GuardedStream;
pub use crate::calls::within::{Elapsed, WithinError};
pub use crate::client::Client;
pub use crate::client::builder::ClientBuilder;
pub use crate::client::circuit::Circuit;
pub use crate::control::bulk::{Bulk, BulkResult, Preview};
pub use crate::events::subscribe::{ClientEvent, Events, From, Subscription};
pub use crate::events::watch::{Watch, WatchItem};
#[cfg(feature = "macros")]
pub use crate::global::{Installed, install, installed};
pub use crate::outcome::classified::Classified;
pub use crate::outcome::ending::CallOutcome;
pub use crate::outcome::failure::{Failure, Reasons};
pub use crate::session::cache::connectivity::{Health, HealthEvent, Mode};
pub use crate::session::item::Item;
pub use crate::session::report_task::ReportStats;
pub use crate::session::reporter::{ReportError, Reporter};
pub use crate::types::call_error::{CallError, NotMade, Rejection, RejectionCause, SheddingRejectionCause};
pub use crate::types::cursor::Cursor;
pub use crate::types::error::Error;
pub use crate::types::origins::{LayerValue, OptionOrigin};
pub use crate::types::requests::{Config, Configure, Consistency, List, Page, Register, Registered};
/// Guards a function with a circuit.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use brama_client::testing::FakeCluster;
/// use brama_client::{Classified, NotMade, Policy, circuit_breaker};
///
/// #[derive(Debug, PartialEq)]
/// enum BankError {
///     NoSuchAccount,
///     Down,
///     NotTried,
/// }
///
/// impl From<NotMade> for BankError {
///     fn from(_: NotMade) -> Self {
///         Self::NotTried
///     }
/// }
///
/// /// If an account does not exist, the bank still works.
/// fn classify(error: &BankError) -> Classified {
///     match error {
///         BankError::NoSuchAccount => Classified::Success,
///         _ => Classified::Failure("the bank is down".to_owned()),
///     }
/// }
///
/// fn policy() -> Policy {
///     Policy { max_attempts: Some(2), ..Policy::default() }
/// }
///
/// #[circuit_breaker("bank", policy = policy(), on_error = classify)]
/// async fn balance(account: u32) -> Result<i64, BankError> {
///     match account {
///         0 => Err(BankError::Down),
///         1 => Ok(100),
///         _ => Err(BankError::NoSuchAccount),
///     }
/// }
///
/// async fn last_known(account: u32, error: NotMade) -> Result<i64, BankError> {
///     Ok(if error.is_rejected() { i64::from(account) * 10 } else { 0 })
/// }
///
/// #[circuit_breaker("bank", on_error = classify, fallback = last_known)]
/// async fn balance_or_older(account: u32) -> Result<i64, BankError> {
///     balance(account).await
/// }
///
/// let cluster = FakeCluster::start().await?;
/// brama_client::install(cluster.client()?);
/// assert_eq!(balance(1).await, Ok(100));
/// assert_eq!(balance(7).await, Err(BankError::NoSuchAccount));
/// for _ in 0..2 {
///     assert_eq!(balance(0).await, Err(BankError::Down));
/// }
/// cluster.settle().await;
/// assert_eq!(balance(1).await, Err(BankError::NotTried));
/// assert_eq!(balance_or_older(7).await, Ok(70));
/// # Ok(()) }
/// ```
#[cfg(feature = "macros")]
pub use brama_macros::circuit_breaker;

/// For the code that `#[circuit_breaker]` writes, not for programs.
#[cfg(feature = "macros")]
#[doc(hidden)]
pub mod __guard {
    pub use crate::calls::within::within;
    pub use crate::global::returned::{EndingOfDebug, EndingOfResponse, EndingOfValue, Returned};
    pub use crate::global::{acquire, acquire_blocking, complete, run, run_blocking, run_stream};
    pub use crate::outcome::macro_reason::{ErrorRef, ReasonOfError, ReasonOfPointer, ReasonOfText};
}

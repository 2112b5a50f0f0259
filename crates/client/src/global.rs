//! The client of the process, which functions behind `#[circuit_breaker]` use.

mod refusal;
pub(crate) mod returned;
#[cfg(feature = "testing")]
pub(crate) mod scope;

use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

use arc_swap::{ArcSwapOption, Guard};
use brama_core::policy::Policy;
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::admission::{Follows, Registration};
use crate::base::clock;
use crate::blocking;
use crate::calls::admission::Decision;
use crate::calls::permit::{OwnedPermit, Permit};
use crate::calls::running::Running;
use crate::calls::stream::StreamCall;
use crate::calls::within::{Elapsed, WithinError};
use crate::client::Client;
use crate::client::circuit::Circuit;
use crate::client::standalone;
use crate::global::refusal::Refusal;
use crate::outcome::classified::Classified;
use crate::outcome::ending::Ending;
use crate::outcome::failure::Failure;
use crate::session::cache::registry::Key;
use crate::types::call_error::{CallError, NotMade};
use crate::types::error::Error;

static INSTALLED: LazyLock<ArcSwapOption<Installed>> = LazyLock::new(ArcSwapOption::empty);

/// How much longer than the acquire timeout a blocking function waits for the runtime.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(50);

/// A client for [`install`], made from a [`Client`] or a [`blocking::Client`].
#[derive(Clone, Debug)]
pub struct Installed {
    client: Client,
    /// Runs requests of functions that are not async. `None`: the client was installed outside of a
    /// runtime.
    runtime: Option<Handle>,
    /// Keeps the runtime of a blocking client alive.
    _blocking: Option<blocking::Client>,
}

impl From<Client> for Installed {
    fn from(client: Client) -> Self {
        Self {
            client,
            runtime: Handle::try_current().ok(),
            _blocking: None,
        }
    }
}

impl From<blocking::Client> for Installed {
    fn from(client: blocking::Client) -> Self {
        Self {
            client: client.client().clone(),
            runtime: client.handle(),
            _blocking: Some(client),
        }
    }
}

/// Sets the client for functions behind `#[circuit_breaker]` that do not name one. A second call
/// replaces it.
///
/// With the feature `testing`, each tokio runtime keeps the client that was installed in it,
/// because tests run at the same time. Other runtimes and threads use the newest one.
pub fn install(client: impl Into<Installed>) {
    let installed = Arc::new(client.into());
    #[cfg(feature = "testing")]
    scope::install(&installed);
    INSTALLED.store(Some(installed));
}

/// The [installed](install) client.
pub fn installed() -> Option<Client> {
    current().as_ref().map(|installed| installed.client.clone())
}

/// The client for functions that do not name one.
fn current() -> Guard<Option<Arc<Installed>>> {
    #[cfg(feature = "testing")]
    if let Some(installed) = scope::current() {
        return Guard::from_inner(Some(installed));
    }
    INSTALLED.load()
}

/// The code of `#[circuit_breaker]` calls this before the body of an async function. `limit`: its
/// `timeout`. `follows_deployment`: `None` if it has only a policy.
///
/// # Errors
/// As [`Circuit::try_acquire`], and [`Error::NoClient`].
pub async fn acquire(
    client: Option<&Client>,
    scope: Option<&str>,
    identifier: &str,
    policy: impl FnOnce() -> Option<Policy>,
    follows_deployment: Option<bool>,
    limit: Option<Duration>,
) -> Result<OwnedPermit, Refusal> {
    match acquire_if_closed(client, scope, identifier, policy, follows_deployment)? {
        Acquired::Permit(permit) => Ok(permit),
        Acquired::NotClosed(circuit) => {
            let began = clock::now();
            let permit = circuit.try_acquire_within(limit).await.map(Permit::into_owned);
            permit.map_err(|not_made| Refusal::new(not_made, &circuit, began))
        }
    }
}

/// As [`acquire`], for a function that is not async.
///
/// # Errors
/// As [`acquire`].
pub fn acquire_blocking(
    client: Option<&Client>,
    scope: Option<&str>,
    identifier: &str,
    policy: impl FnOnce() -> Option<Policy>,
    follows_deployment: Option<bool>,
) -> Result<OwnedPermit, Refusal> {
    match acquire_if_closed(client, scope, identifier, policy, follows_deployment)? {
        Acquired::Permit(permit) => Ok(permit),
        Acquired::NotClosed(circuit) => {
            let began = clock::now();
            wait_for_permit(client, &circuit).map_err(|not_made| Refusal::new(not_made, &circuit, began))
        }
    }
}

/// Asks the cluster, and blocks the thread meanwhile.
fn wait_for_permit(client: Option<&Client>, circuit: &Circuit) -> Result<OwnedPermit, NotMade> {
    // On this thread, because a call that it runs shares its slot or its permit.
    match circuit.decide() {
        Decision::Pass(permit) => return Ok(permit.into_owned()),
        Decision::Reject(rejection) => return Err(rejection.into()),
        Decision::Ask => {}
    }
    let current = Handle::try_current().ok();
    let of_installed = || {
        let installed = self::current();
        installed.as_ref().and_then(|installed| installed.runtime.clone())
    };
    let runtime = match client {
        Some(_) => current.clone().or_else(of_installed),
        None => of_installed().or_else(|| current.clone()),
    };
    let Some(runtime) = runtime else {
        return circuit.acquire_without_cluster();
    };
    if current.is_some() && runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
        // The request would need this thread, which waits for it.
        return circuit.acquire_without_cluster();
    }
    let timeout = circuit.client().state().settings.acquire_timeout + TIMEOUT_MARGIN;
    let (sender, receiver) = mpsc::sync_channel(1);
    let acquiring = circuit.acquire_elsewhere();
    runtime.spawn(async move {
        // After the timeout, the receiver is gone. The permit is then dropped here, which returns
        // it.
        let _ = sender.send(acquiring.await);
    });
    let wait = || receiver.recv_timeout(timeout);
    let acquired = match current.map(|current| current.runtime_flavor()) {
        Some(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(wait),
        _ => wait(),
    };
    acquired.unwrap_or_else(|_| circuit.acquire_without_cluster())
}

/// The code of `#[circuit_breaker]` runs the body of an async function with this.
pub fn run<F: Future>(permit: &mut OwnedPermit, body: Pin<&mut F>) -> impl Future<Output = F::Output> {
    Running::new(permit).run(body)
}

/// As [`run`], for a function that is not async.
pub fn run_blocking<T>(permit: &mut OwnedPermit, body: impl FnOnce() -> T) -> T {
    Running::new(permit).enter(body)
}

/// As [`run`] and [`complete`], for a function with a `stream_timeout`.
///
/// # Errors
/// That of `body`, or the timeout.
pub async fn run_stream<'a, T: 'a, E: From<Elapsed> + 'a, O: ErrorOutcome>(
    permit: OwnedPermit,
    stream_timeout: Duration,
    body: impl Future<Output = Result<BoxStream<'a, Result<T, E>>, E>>,
    on_error: impl Fn(&E) -> O + Send + 'a,
) -> Result<BoxStream<'a, Result<T, E>>, E> {
    let judge = move |error: &E| on_error(error).ending(&Err::<(), _>(error));
    let mut call = StreamCall::new(permit, Some(stream_timeout));
    let source = call.open(body, |opened| opened.as_ref().err().map(&judge)).await;
    let mut stream = call.watch(source.map_err(WithinError::flatten)?, Ending::Ignored);
    let items = futures::stream::poll_fn(move |context| {
        let item = Pin::new(&mut stream).poll_item(context, futures::Stream::poll_next, &judge);
        item.map_err(WithinError::flatten)
    });
    Ok(items.boxed())
}

/// What the argument `on_error` of `#[circuit_breaker]` can return.
pub trait ErrorOutcome {
    /// The end of a call with this result.
    fn ending<T, E>(self, result: &Result<T, E>) -> Ending;
}

impl ErrorOutcome for Classified {
    fn ending<T, E>(self, result: &Result<T, E>) -> Ending {
        self.ending_of(result)
    }
}

impl ErrorOutcome for Failure {
    fn ending<T, E>(self, result: &Result<T, E>) -> Ending {
        Ending::Failure(self.of(result))
    }
}

/// The code of `#[circuit_breaker]` calls this after the body.
pub fn complete<T, E, O: ErrorOutcome>(
    mut permit: OwnedPermit,
    result: &Result<T, E>,
    on_value: impl FnOnce(&T) -> Ending,
    on_error: impl FnOnce(&E) -> O,
) {
    let ending = match result {
        Ok(value) => crate::calls::unseen::check::<T>(&mut permit, on_value(value)),
        Err(error) => on_error(error).ending(result),
    };
    permit.end(ending);
}

enum Acquired {
    Permit(OwnedPermit),
    /// The gate of the circuit must decide.
    NotClosed(Circuit),
}

/// The fast path: a permit of a closed circuit.
fn acquire_if_closed(
    client: Option<&Client>,
    scope: Option<&str>,
    identifier: &str,
    policy: impl FnOnce() -> Option<Policy>,
    follows_deployment: Option<bool>,
) -> Result<Acquired, NotMade> {
    let installed;
    let client = match client {
        Some(client) => client,
        None => {
            installed = current();
            match installed.as_ref() {
                Some(installed) => &installed.client,
                None => return Err(CallError::Cluster(Error::NoClient)),
            }
        }
    };
    let key = Key { scope, identifier };
    let cached = client.cached_key(key).map_err(CallError::Cluster)?;
    let follows = client.state().follows(follows_deployment);
    let must_follow = follows != Follows::No && !cached.has_offer_to_follow.load(Ordering::Relaxed);
    if !must_follow && let Some(key) = cached.admit_if_closed() {
        return Ok(Acquired::Permit(OwnedPermit::new(cached, key)));
    }
    // A circuit that is not registered will be registered with this policy.
    let offered = cached.change(|gate, now| {
        let is_due = must_follow || !(gate.registration.is_set() || gate.allows_all());
        let policy = is_due.then(policy)?;
        let offer = |registration: &mut Registration| match must_follow {
            true => registration.offer_to_follow(policy.clone(), follows),
            false => registration.offer(policy.clone()),
        };
        gate.change_registration(offer, now);
        policy.map(Box::new)
    });
    if must_follow {
        cached.has_offer_to_follow.store(true, Ordering::Relaxed);
    }
    if let Some(policy) = offered {
        standalone::warn_of_ignored(&cached, &policy);
    }
    Ok(Acquired::NotClosed(Circuit::from_cached(client.clone(), cached)))
}

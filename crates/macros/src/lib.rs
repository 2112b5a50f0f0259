//! The attribute `#[circuit_breaker]`. Programs use it through `brama_client`.

mod expand;

use proc_macro::TokenStream;

/// The function runs only if its circuit allows it.
///
/// # Arguments
/// The first argument is the circuit's identifier, a `&str`. The others are optional and can have
/// any order:
///
/// - `scope = "billing"`: the circuit's scope.
/// - `client = expression`: a `&Client`. Default: the
///   [installed](fn.install.html) one, or in tests the one of `testing::with_client`.
/// - `policy = expression`: the policy of the circuit, as for `Circuit::register`. By default, a
///   new circuit inherits all options. A circuit that somebody has unregistered stays gone.
/// - `follow_deployment = true` or `false`: whether an existing circuit gets the policy, after the
///   first call. See `Circuit::follow_deployment`.
/// - `timeout = expression`: a `Duration`, for async functions. A call without a result within this
///   time is cancelled and counts as a failure. `From<Elapsed>` creates the function's error.
/// - `stream_timeout = expression`: in place of `timeout`, for an async function that returns a
///   `Result<BoxStream<Result<T, E>>, E>`. The call then ends with that stream, as with
///   `Circuit::call_stream`.
/// - `on_error = path`: a `fn(&E) -> Classified`, which decides what an error means for the
///   circuit, or a `fn(&E) -> Failure`, if every error is a failure. By default every error is one,
///   and `E` must implement `Display`. The errors that `Classified::from_error` names are ignored.
///   The whole fleet gets the reason of a `Failure`, but not the text of a `Classified`.
/// - `fallback = path`: a function that runs instead when the call is not allowed. Its parameters
///   are those of the guarded function and a `NotMade`. It is async if the guarded function is.
///   Without a fallback, `From<NotMade>` creates the guarded function's error.
///
/// # Functions
/// The function must return a `Result`. It can be async, and it can be a method, but not in an
/// `impl` with `async_trait`. The outcome is reported as by `Circuit::call_with`: a call that
/// panics or is dropped soon counts as ignored. A returned response of `http` or reqwest counts by
/// its status, as with `HttpStatus`.
///
/// A function that is not async blocks while the circuit is half-open, until the cluster has
/// granted or refused a permit, for at most the client's acquire timeout. Inside a tokio runtime
/// with a single thread it cannot wait for the response, so it is rejected at once. To avoid that,
/// install a `blocking::Client`, which has its own thread.
#[proc_macro_attribute]
pub fn circuit_breaker(arguments: TokenStream, function: TokenStream) -> TokenStream {
    expand::expand(arguments.into(), function.into())
        .unwrap_or_else(syn::Error::into_compile_error)
        .into()
}

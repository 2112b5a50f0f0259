//! Notices a guarded call that returns a value whose outcome the client cannot see.

use std::any::type_name;

use crate::calls::running::Admitted;
use crate::client::circuit::Circuit;
use crate::outcome::ending::Ending;
use crate::session::cache::CachedCircuit;

/// How a call ends that has returned a `T`. An opened stream is a success, and a query that has not
/// run is none. Warns once for each such type. The compiler removes the check for all other types.
#[inline]
pub(crate) fn check<T>(permit: &mut impl Admitted, ending: Ending) -> Ending {
    let name = type_name::<T>();
    let is_stream = name.starts_with("core::pin::Pin<alloc::boxed::Box<dyn futures_core::stream::Stream")
        || name.starts_with("tonic::response::Response<tonic::codec::decode::Streaming<")
        || name.starts_with("tonic::codec::decode::Streaming<")
        || name.starts_with("tokio_postgres::query::RowStream")
        || name.ends_with("StreamOutput")
        || name.ends_with("::EventSource");
    let is_query = name.starts_with("sqlx_core::query")
        || name.starts_with("diesel::query_builder::")
        || name.starts_with("sea_orm::query::")
        || name.starts_with("mongodb::action::");
    if (is_stream || is_query)
        && let Some((cached, _)) = permit.call()
    {
        let problem = match is_stream {
            true => "a stream and counts as a success, however that ends; read it inside the call",
            false => "a query that has not run, and is ignored; run it inside the call",
        };
        warn(cached, name, problem);
    }
    match ending {
        Ending::Success if is_query => Ending::Unrun,
        ending => ending,
    }
}

/// For a call without a classifier. Safe code can learn the name of any `T`, but not its status.
#[inline]
pub(crate) fn warn_of_response<T>(circuit: &Circuit) {
    let name = type_name::<T>();
    let is_response = name.starts_with("http::response::Response<")
        || (name.starts_with("reqwest::") && name.ends_with("::Response"));
    if is_response && let Ok(cached) = circuit.cached() {
        let problem = "an HTTP response and counts as a success, whatever its status; use `HttpStatus`";
        warn(cached, name, problem);
    }
}

#[cold]
fn warn(cached: &CachedCircuit, result: &'static str, problem: &str) {
    let warned = cached.client().unseen_types.as_ref();
    if warned.is_some_and(|types| types.lock().insert(result)) {
        tracing::warn!(
            circuit = brama_proto::convert::escaped(cached.name()),
            result,
            "a guarded call returns {problem}, or set BRAMA_WARN_UNSEEN=false"
        );
    }
}

//! Judges the result of a call without a classifier, and notices a value whose outcome the client
//! cannot see.

use std::any::type_name;
use std::fmt::{Debug, Display};

use crate::calls::running::Admitted;
use crate::outcome::classified::Classified;
use crate::outcome::ending::Ending;
use crate::outcome::failure::Failure;
use crate::session::cache::CachedCircuit;

/// How a call ends that has returned a `T`. An opened stream is a success, and a query that has not
/// run is none. Warns once for each such type. The compiler removes the check for all other types.
#[inline(always)]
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
            true => {
                "a stream and counts as a success, however that ends; read it inside the call or use `call_stream`"
            }
            false => "a query that has not run, and is ignored; run it inside the call",
        };
        warn(cached, name, problem);
    }
    match ending {
        Ending::Success if is_query => Ending::Unrun,
        ending => ending,
    }
}

/// How a call without a classifier ends. Generic code can read a value only through `Debug`.
#[inline(always)]
pub(crate) fn ending_of<T: Debug, E: Display + Debug>(result: Result<&T, &E>) -> Ending {
    match result {
        #[cfg(feature = "tower")]
        Ok(value) => crate::calls::classified::ending_of_value(value),
        #[cfg(not(feature = "tower"))]
        Ok(_) => Ending::Success,
        Err(error) => ending_of_error(error),
    }
}

#[inline(never)]
fn ending_of_error<E: Display + Debug>(error: &E) -> Ending {
    match Classified::of_text(error) {
        Classified::Failure(text) => Ending::Failure(Failure::unread(error, text)),
        other => other.into_ending(true, Failure::new),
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

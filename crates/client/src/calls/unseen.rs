//! Notices a guarded call that returns a stream or a lazy query, whose end the client cannot see.

use std::any::type_name;

use crate::calls::running::Admitted;
use crate::outcome::ending::Ending;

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
    if is_stream {
        warn(
            permit,
            name,
            "a stream and counts as a success, however that ends; read it",
        );
    } else if is_query {
        warn(permit, name, "a query that has not run, and is ignored; run it");
    }
    match ending {
        Ending::Success if is_query => Ending::Unrun,
        ending => ending,
    }
}

#[cold]
fn warn(permit: &mut impl Admitted, result: &'static str, problem: &str) {
    let Some((cached, _)) = permit.call() else { return };
    let warned = cached.client().unseen_types.as_ref();
    if warned.is_some_and(|types| types.lock().insert(result)) {
        tracing::warn!(
            circuit = brama_proto::convert::escaped(cached.name()),
            result,
            "a guarded call returns {problem} inside the call, or set BRAMA_WARN_UNSEEN=false"
        );
    }
}

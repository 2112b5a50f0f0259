//! Warns of a guarded call that returns a stream or a lazy query, whose end the client cannot see.

use std::any::type_name;

use crate::calls::running::Admitted;

/// Warns once for each such type `T`. The compiler removes the check for all other types.
#[inline]
pub(crate) fn check<T>(permit: &mut impl Admitted) {
    let name = type_name::<T>();
    if name.starts_with("core::pin::Pin<alloc::boxed::Box<dyn futures_core::stream::Stream")
        || name.starts_with("tonic::response::Response<tonic::codec::decode::Streaming<")
        || name.starts_with("tonic::codec::decode::Streaming<")
        || name.starts_with("sqlx_core::query")
        || name.starts_with("diesel::query_builder::")
        || name.starts_with("sea_orm::query::")
        || name.starts_with("tokio_postgres::query::RowStream")
        || name.starts_with("mongodb::action::")
        || name.ends_with("StreamOutput")
        || name.ends_with("::EventSource")
    {
        warn(permit, name);
    }
}

#[cold]
fn warn(permit: &mut impl Admitted, result: &'static str) {
    let Some((cached, _)) = permit.call() else { return };
    let warned = cached.client().unseen_types.as_ref();
    if warned.is_some_and(|types| types.lock().insert(result)) {
        tracing::warn!(
            circuit = brama_proto::convert::escaped(cached.name()),
            result,
            "a guarded call returns a stream or a query and counts as a success, however that ends; \
             read it inside the call, or set BRAMA_WARN_UNSEEN=false"
        );
    }
}

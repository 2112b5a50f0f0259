//! Connects the access control to the client port.

use std::sync::Arc;

use brama_server::{Access, ResponseFuture};
use futures::FutureExt as _;
use http::Request;
use hyper::body::Incoming;

use super::origin::run_from;
use super::peer::Peer;
use super::{AccessControl, may_operate};

/// With `None`, everybody may send every request.
pub(crate) struct PortAccess(pub(crate) Option<Arc<AccessControl>>);

impl Access for PortAccess {
    type Peer = Peer;

    fn respond(
        &self,
        peer: &Arc<Peer>,
        request: Request<Incoming>,
        respond: impl FnOnce(Request<Incoming>) -> ResponseFuture + Send + 'static,
    ) -> ResponseFuture {
        match &self.0 {
            None => run_from(peer.from, respond(request)).boxed(),
            Some(control) => control.respond(peer, request, respond),
        }
    }

    fn may_operate() -> bool {
        may_operate()
    }
}

//! HTTP on the client port, beside the gRPC services.
//!
//! | path | module |
//! | --- | --- |
//! | `/`, `/circuit`, `/cluster`, `/ui/..` | [`dashboard`]: pages for people |
//! | `/ui/session` | [`session`]: signing in to the dashboard |
//! | `/v1/..`, `/openapi.json` | [`json`]: all methods of `brama.v1` as HTTP/JSON |
//! | `/metrics`, `/livez`, `/readyz` | [`operations`]: for operators and their tools |
//!
//! [`guard`] protects dashboard and methods from other web pages in a user's browser.

pub(crate) mod dashboard;
pub(crate) mod guard;
pub(crate) mod json;
pub(crate) mod operations;
mod session;

//! Checks that `crates/proto/src/generated` is the code of the current `.proto` files. It is
//! committed, so that users of the client need not compile a protobuf compiler. The build script of
//! this crate compiles the files, and its test compares.
//!
//! After a change of a `.proto` file: `BRAMA_REGENERATE=1 cargo test --workspace --test generated`

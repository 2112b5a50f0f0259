//! Parsers for the responses of a node, for the fuzz targets in `tests/fuzz`.
//!
//! `circuit` and `event` panic if a message changes when it is converted to the core type and back.
//! Errors are the client's, as text.
#![allow(missing_docs, clippy::missing_errors_doc)]

use brama_proto::v1;

use crate::base::wire::from_proto;
use crate::types::error::Error;

pub fn circuit(message: v1::Circuit) -> Result<(), String> {
    let read = |message| from_proto::circuit(message).map(|status| v1::Circuit::from(&status));
    assert_round_trip(read(message).map_err(text)?, read);
    Ok(())
}

pub fn event(message: v1::Event) -> Result<(), String> {
    let read = |message| from_proto::event(message).map(|event| v1::Event::from(&event));
    assert_round_trip(read(message).map_err(text)?, read);
    Ok(())
}

pub fn admission(message: v1::AcquireResponse) -> Result<(), String> {
    from_proto::admission(message).map(drop).map_err(text)
}

pub fn availability(message: v1::AvailableResponse) -> Result<(), String> {
    from_proto::availability(message).map(drop).map_err(text)
}

pub fn report(message: v1::ReportResponse) -> Result<(), String> {
    message
        .items
        .into_iter()
        .try_for_each(|item| from_proto::item_reply(item).map(drop))
        .map_err(text)
}

fn assert_round_trip<T: prost::Message + Clone>(message: T, read: impl Fn(T) -> Result<T, Error>) {
    let again = read(message.clone()).map(|again| again.encode_to_vec());
    // Compares bytes, because NaN is not equal to itself.
    assert_eq!(again.map_err(text), Ok(message.encode_to_vec()));
}

fn text(error: Error) -> String {
    error.to_string()
}

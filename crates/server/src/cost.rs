//! Estimates the memory that a request needs, before it is parsed or decoded.

use crate::budget::MAX_COST;

/// The copies of each byte: in buffers, in the decoded message, in the command and in the log.
const COPIES: usize = 8;
/// An entry of a list in the request itself, such as a circuit with room for a whole policy. This
/// includes its part of the response.
const ENTRY_BYTES: usize = 1536;
/// A message, a text or an entry of a map within such an entry.
const INNER_BYTES: usize = 256;
/// No request has deeper messages.
const MAX_DEPTH: usize = 10;
/// The five bytes `{"":}` become a node of a tree with 632 bytes.
const TEXT_FACTOR: usize = 128;

/// The cost of JSON or TOML while it is parsed.
pub fn of_text(bytes: usize) -> usize {
    bytes.saturating_mul(TEXT_FACTOR)
}

/// The cost of an encoded message, until it has its response.
pub fn of_message(message: &[u8]) -> usize {
    let mut cost = message.len() * COPIES;
    add_fields(message, 0, &mut cost);
    cost
}

/// Adds the fields that have a length, up to the first mistake. A text may look like a message, and
/// then counts as one.
///
/// Most texts end in a mistake, and the errors of prost would allocate for each of them.
fn add_fields(mut rest: &[u8], depth: usize, cost: &mut usize) -> Option<()> {
    while !rest.is_empty() && *cost < MAX_COST {
        let key = varint(&mut rest).filter(|key| key >> 3 != 0)?;
        // The wire type. The fields of a group count like those around it.
        match key & 0b111 {
            0 => _ = varint(&mut rest)?,
            1 => rest = rest.get(8..)?,
            2 => {
                let length = usize::try_from(varint(&mut rest)?).ok()?;
                let content = rest.split_off(..length)?;
                *cost += if depth == 0 { ENTRY_BYTES } else { INNER_BYTES };
                if depth < MAX_DEPTH {
                    add_fields(content, depth + 1, cost);
                }
            }
            3 | 4 => {}
            5 => rest = rest.get(4..)?,
            _ => return None,
        }
    }
    Some(())
}

fn varint(rest: &mut &[u8]) -> Option<u64> {
    let (mut value, mut shift) = (0, 0);
    while shift < u64::BITS {
        let byte = *rest.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
        shift += 7;
    }
    None
}

#[cfg(test)]
mod tests {
    use brama_proto::v1;
    use prost::Message as _;

    use super::*;

    #[test]
    fn an_empty_entry_costs_more_than_its_type() {
        let entries = [
            size_of::<v1::ReportItem>(),
            size_of::<v1::WantedCircuit>(),
            size_of::<v1::CircuitEntry>(),
            size_of::<v1::ProfileEntry>(),
        ];
        assert!(entries.iter().all(|size| *size < ENTRY_BYTES), "{entries:?}");
        assert!(size_of::<v1::Selector>() < INNER_BYTES);
        let after_a_group = b"\x7b\x7c\x12\x00";
        assert!(of_message(after_a_group) > ENTRY_BYTES);
        assert_eq!(
            of_message(&b"\x12\x00".repeat(1000)),
            1000 * (2 * COPIES + ENTRY_BYTES)
        );
    }

    #[test]
    fn a_usual_report_is_cheap_and_full_maps_are_not() {
        let report = |entries: usize| {
            let item = v1::ReportItem {
                metadata: (0..entries).map(|key| (key.to_string(), String::new())).collect(),
                reason: Some("the call has timed out".to_owned()),
                ..Default::default()
            };
            let request = v1::ReportRequest {
                items: vec![item; 10],
                ..Default::default()
            };
            of_message(&request.encode_to_vec())
        };
        assert!(report(0) < 32 << 10);
        assert!(report(1000) > 10_000 * INNER_BYTES);
    }
}

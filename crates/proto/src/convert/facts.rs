//! Converts the facts of failures in both directions.

use brama_core::report::meaning::{Facts, Group, MAX_FACTS};

use super::report::class_name;
use crate::v1;

/// The newest entries. No fact is refused, because the failures must count.
pub(super) fn facts_of(mut entries: Vec<v1::FailureFacts>) -> Vec<Group<Facts>> {
    entries.retain(|entry| entry.failures > 0);
    let newest = entries.drain(entries.len().saturating_sub(MAX_FACTS)..);
    newest.map(group_of).collect()
}

fn group_of(entry: v1::FailureFacts) -> Group<Facts> {
    Group {
        class: class_name(&entry.class),
        failures: entry.failures,
        shared: Facts {
            status: entry.status,
            codes: entry.codes,
            timeout: entry.timeout,
            network: entry.network,
            retry_after_ms: entry.retry_after_ms,
            sqlstate: entry.sqlstate,
            types: entry.types,
            number: entry.number,
            fatal: entry.fatal,
            members: entry.members.into_iter().map(member_of).collect(),
            duration_ms: entry.duration_ms,
        },
    }
}

fn member_of(member: v1::MemberFacts) -> Facts {
    Facts {
        status: member.status,
        codes: member.codes,
        timeout: member.timeout,
        network: member.network,
        retry_after_ms: member.retry_after_ms,
        sqlstate: member.sqlstate,
        types: member.types,
        number: member.number,
        fatal: member.fatal,
        ..Facts::default()
    }
}

pub(super) fn facts_message(group: &Group<Facts>) -> v1::FailureFacts {
    let facts = &group.shared;
    v1::FailureFacts {
        class: group.class.as_deref().unwrap_or_default().to_owned(),
        failures: group.failures,
        status: facts.status,
        codes: facts.codes.clone(),
        timeout: facts.timeout,
        network: facts.network,
        retry_after_ms: facts.retry_after_ms,
        sqlstate: facts.sqlstate.clone(),
        types: facts.types.clone(),
        number: facts.number,
        fatal: facts.fatal,
        members: facts.members.iter().map(member_message).collect(),
        duration_ms: facts.duration_ms,
    }
}

fn member_message(member: &Facts) -> v1::MemberFacts {
    v1::MemberFacts {
        status: member.status,
        codes: member.codes.clone(),
        timeout: member.timeout,
        network: member.network,
        retry_after_ms: member.retry_after_ms,
        sqlstate: member.sqlstate.clone(),
        types: member.types.clone(),
        number: member.number,
        fatal: member.fatal,
    }
}

//! What callers with limited scopes see of profiles.

use brama_core::Machine;
use brama_core::access::Rights;
use brama_core::layers::profile::Profile;
use brama_proto::v1;
use brama_raft::Replica;

/// Whether limited rights include all circuits that a profile is bound to.
pub(crate) fn sees_profile(rights: &Rights, profile: &Profile) -> bool {
    let mut scopes = profile.bindings.iter().map(|binding| binding.scope.as_ref());
    scopes.all(|scope| scope.is_some_and(|scope| rights.include_scopes(scope)))
}

/// Whether limited rights hide the changes of the profile with this name. The bindings of a removed
/// profile are not known, so it is hidden.
pub(crate) fn hides_profile(replica: &Replica, rights: &Rights, name: &str) -> bool {
    let profiles = replica.read(Machine::profiles);
    !profiles
        .iter()
        .find(|found| found.name == name)
        .is_some_and(|found| sees_profile(rights, &found.profile))
}

/// The change of a hidden profile. It says only that policies may have changed, because the profile
/// can also apply to circuits of the caller.
pub(crate) fn without_details(event: &v1::Event) -> v1::Event {
    v1::Event {
        revision: event.revision,
        time: event.time,
        r#type: event.r#type,
        cause: event.cause,
        ..v1::Event::default()
    }
}

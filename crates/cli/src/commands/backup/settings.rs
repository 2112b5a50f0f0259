//! Decides which cluster settings `restore` and `recover` take from the old state, and which from
//! their flags.
//!
//! A flag replaces a limit of the old state. A file or a variable does not: it can be older than a
//! change with `brama cluster limits`.

use brama_core::Machine;
use brama_core::limits::NewLimits;
use brama_node::config::Loaded;

/// The limits that flags set.
pub(super) fn new_limits(loaded: &Loaded) -> NewLimits {
    let [max_circuits, max_sessions, max_events, max_event_bytes] =
        loaded.config.limits.cluster.named().map(|(name, value)| {
            let origin = origin(loaded, &format!("limits.{name}"));
            origin.filter(|origin| origin.starts_with("flag ")).map(|_| value)
        });
    NewLimits {
        max_circuits,
        max_sessions,
        max_events,
        max_event_bytes,
    }
}

/// Says which settings differ from the `old` state, and which value the new cluster has.
pub(super) fn notes(loaded: &Loaded, old: &Machine) -> Vec<String> {
    let mut notes = Vec::new();
    let new = old.limits().with(new_limits(loaded)).named();
    let limits = std::iter::zip(old.limits().named(), new).zip(loaded.config.limits.cluster.named());
    for (((name, old), (_, new)), (_, configured)) in limits {
        let key = format!("limits.{name}");
        if new != old {
            notes.push(format!(
                "note: the new cluster has {key} = {new} instead of {old}"
            ));
        } else if let Some(origin) = origin(loaded, &key).filter(|_| configured != old) {
            notes.push(format!(
                "warning: the new cluster keeps {key} = {old}, and ignores {configured} ({origin}): \
                 `brama cluster limits` changes it"
            ));
        }
    }
    let defaults = &loaded.config.defaults;
    let mut settings = loaded.settings.iter();
    if settings.any(|setting| setting.key.starts_with("defaults.") && setting.origin != DEFAULT)
        && old.defaults() != Some((defaults.policy.clone(), defaults.global))
    {
        notes.push(
            "warning: the new cluster keeps its defaults, and ignores [defaults]: `brama configure` changes them"
                .to_owned(),
        );
    }
    notes
}

/// The origin of a setting that nobody has set.
const DEFAULT: &str = "default";

/// Where a key is set. `None`: nowhere.
fn origin<'a>(loaded: &'a Loaded, key: &str) -> Option<&'a str> {
    let setting = loaded.settings.iter().find(|setting| setting.key == key)?;
    Some(setting.origin.as_str()).filter(|origin| *origin != DEFAULT)
}

//! The lists of policy options that no compiler checks follow the table of the core.

use brama_core::policy::EffectivePolicy;
use brama_core::policy::spec::OPTIONS;
use brama_proto::convert::option_text;

#[test]
fn the_manual_has_every_option_with_its_default() {
    let manual = include_str!("../../../../docs/reference/policies.md").replace([' ', '`'], "");
    let built_in = EffectivePolicy::default().all_values();
    for option in OPTIONS {
        let default = match (option.name, option.value(&built_in)) {
            ("initial_expiry", _) => "expiry".to_owned(),
            ("max_expiry", _) => "10xexpiry".to_owned(),
            (_, value) => option_text(option.kind, value.unwrap(), |ms| format!("{}s", ms / 1000)),
        };
        let row = format!("\n|{}|{default}|", option.name);
        assert!(manual.contains(&row), "docs/reference/policies.md lacks {row}");
    }
}

#[test]
fn the_dashboard_has_every_option() {
    let script = include_str!("../../../node/dashboard/policy.js").replace([' ', '\n'], "");
    for option in OPTIONS {
        let row = format!("[{:?},{:?},", option.name, option.field);
        assert!(script.contains(&row), "dashboard/policy.js lacks {row}");
    }
}

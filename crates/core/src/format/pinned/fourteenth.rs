//! Values that feature level 14 has added.

use super::{TIME, name};
use crate::command::{Batch, Bootstrap, Command, Configure, Register};
use crate::policy::{ClassRule, ClassRules, Policy};
use crate::types::ids::ClusterId;
use crate::{FeatureLevel, Machine};

fn policy(classes: ClassRules) -> Policy {
    Policy {
        classes: Some(classes),
        ..Policy::new()
    }
}

pub(super) fn batch() -> Batch {
    let ignoring = |class: &str| ClassRules::from([(class.into(), ClassRule::Ignored)]);
    let bootstrap = Bootstrap {
        cluster_id: ClusterId(7),
        defaults: policy(ignoring("409").stored(FeatureLevel::THIRTEENTH, [])),
        feature_level: FeatureLevel::FOURTEENTH,
        ..Bootstrap::default()
    };
    let register = Register {
        policy: policy(ignoring("404").replacing()),
        ..Register::new(name(None, "pay"))
    };
    let configure = Configure {
        name: Some(name(None, "pay")),
        set: policy(ignoring("KeyError").without("410")),
        ..Configure::default()
    };
    Batch {
        time: TIME,
        random: 300,
        commands: vec![
            Command::Bootstrap(Box::new(bootstrap)),
            Command::Register(Box::new(register)),
            Command::Configure(Box::new(configure)),
        ],
    }
}

/// A state with a lineage, and with a circuit that has rules of classes from two layers.
pub(super) fn snapshot() -> Vec<u8> {
    let mut machine = Machine::new();
    assert!(machine.apply(7, &batch()).iter().all(Result::is_ok));
    assert_eq!(machine.lineage(), Some(ClusterId(7)));
    assert_eq!(
        machine.status(&name(None, "pay")).unwrap().policy.classes.len(),
        2
    );
    let mut bytes = Vec::new();
    machine.freeze().write_to(&mut bytes).unwrap();
    bytes
}

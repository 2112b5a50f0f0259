//! How a circuit stores the [layers](crate::layers) of its policy.

use std::sync::Arc;

use super::Circuit;
use super::controls::Registration;
use crate::layers::deployment::Declarer;
use crate::layers::{Layers, Settings};

impl Circuit {
    /// `file`: the values of its entry.
    pub(crate) fn layers(&self, file: Settings) -> Layers {
        let merged = Settings::from(self.overrides().cloned().unwrap_or_default());
        let mut layers = Layers {
            hand: merged.only(self.configured().unwrap_or_default()),
            file,
            code: Settings::default(),
        };
        let controls = self.controls.as_ref();
        if let Some(classes) = controls.and_then(|controls| controls.configured_classes.as_deref()) {
            layers.hand.policy.classes = Some(classes.clone());
        }
        layers.code = match controls.and_then(|controls| controls.code.as_deref()) {
            Some(code) => code.clone().into(),
            None => merged.without(layers.above_code()),
        };
        layers
    }

    /// Stores what [`Circuit::layers`] needs besides the merged options and the entry.
    pub(crate) fn remember_layers(&mut self, layers: &Layers) {
        let (merged, classes) = (layers.merged(), &layers.hand.policy.classes);
        let is_hidden = merged.without(layers.above_code()) != layers.code;
        self.change_controls(|controls| {
            if controls.configured.is_some() || !layers.hand.is_empty() {
                controls.configured = Some(layers.hand.fields());
            }
            let is_merged = *classes != merged.policy.classes;
            controls.configured_classes = classes.clone().filter(|_| is_merged).map(Arc::new);
            controls.code = is_hidden.then(|| Arc::new(layers.code.policy.clone()));
        });
    }

    pub(crate) fn registration(&self) -> Registration {
        (self.controls.as_ref()).map_or_else(Registration::default, |controls| controls.registration)
    }

    pub(crate) fn set_registration(&mut self, registration: Registration) {
        if registration != self.registration() {
            self.change_controls(|controls| controls.registration = registration);
        }
    }

    pub(crate) fn set_has_operator_options(&mut self, has_operator_options: bool) {
        self.set_registration(Registration {
            has_operator_options,
            ..self.registration()
        });
    }

    /// The process that has declared the policy. `None`: it follows no deployment.
    pub(crate) fn declarer(&self) -> Option<&Declarer> {
        self.controls.as_ref()?.declarer.as_deref()
    }

    pub(crate) fn set_declarer(&mut self, declarer: Option<Declarer>) {
        self.change_controls(|controls| controls.declarer = declarer.map(Arc::new));
    }
}

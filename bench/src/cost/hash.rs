//! How long it takes to freeze and to hash the whole state.

use brama_core::command::SessionStamp;
use brama_core::policy::Policy;
use brama_core::report::Outcome::{Failure, Success};
use brama_core::{CircuitName, Metadata};

use crate::timed::{Quantiles, TimedMachine, item, processor_time, register, report};

pub(super) fn measure(circuits: u32) -> anyhow::Result<()> {
    let mut timed = TimedMachine::new();
    for n in 0..circuits {
        let name = CircuitName::new(Some(&format!("service-{n}")), "upstream")?;
        let session = SessionStamp {
            id: n.into(),
            sequence: 1,
        };
        let items = vec![item(&name, &[Success, Success, Failure, Success])];
        timed.apply(vec![
            register(&name, Policy::default(), Metadata::new()),
            report(Some(session), items),
        ])?;
    }
    let machine = timed.machine;
    let (freezing, frozen) = processor_time(|| machine.freeze());
    let hashing = (0..11).map(|_| processor_time(|| frozen.content_hash()).0);
    println!(
        "{} circuits, {} sessions, {} events: frozen in {freezing:.2?}; hashed in {}",
        machine.circuit_count(),
        machine.session_count(),
        machine.revision() + 1 - machine.oldest_revision(),
        Quantiles::of(hashing.collect())
    );
    Ok(())
}

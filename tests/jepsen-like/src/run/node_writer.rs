//! A client for each node that writes regularly to this node only, so that every node that can
//! accept writes receives some.

use std::sync::Arc;
use std::time::Duration;

use brama_proto::v1;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use crate::circuits::Circuits;
use crate::history::{Action, Answer, History, Item, OpResult};
use crate::rpc::{Nodes, answer, timed};
use crate::workload::{BATCH_KEY, ITEM_KEY};

const INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_millis(800 * crate::speed::SLOWDOWN);
/// Separate from the ids of other clients.
const FIRST_CLIENT: u32 = 2000;
const FIRST_GENERATION: u64 = 1;

/// Writes regularly to one node.
pub(super) struct NodeWriter {
    pub(super) nodes: Nodes,
    /// The position of the node.
    pub(super) node: usize,
    pub(super) circuits: Arc<Circuits>,
    pub(super) history: Arc<History>,
    pub(super) seed: u64,
}

impl NodeWriter {
    /// Writes until `stop`.
    pub(super) async fn run(self, stop: CancellationToken) {
        let client = FIRST_CLIENT.saturating_add(u32::try_from(self.node).unwrap_or(u32::MAX));
        let mut rng = StdRng::seed_from_u64(self.seed ^ u64::from(client));
        let (mut session, mut sessions, mut sequence): ([u8; 16], u32, u64) = (rng.random(), 1, 0);
        while stop
            .run_until_cancelled(tokio::time::sleep(INTERVAL))
            .await
            .is_some()
        {
            sequence += 1;
            let name = format!("{client}-{sessions}");
            let circuit = rng.random_range(0..self.circuits.len());
            let outcome = self.write_once(client, session, &name, sequence, circuit).await;
            // A batch with an unknown result is never repeated, so the next one begins a new
            // session.
            if !matches!(outcome, OpResult::Ok(_)) {
                (session, sequence) = (rng.random(), 0);
                sessions += 1;
            }
        }
    }

    async fn write_once(
        &self,
        client: u32,
        session: [u8; 16],
        session_name: &str,
        sequence: u64,
        circuit: usize,
    ) -> OpResult {
        let batch = format!("{session_name}-{sequence}");
        let metadata = [(BATCH_KEY, batch.as_str()), (ITEM_KEY, "0")];
        let request = v1::ReportRequest {
            session: Some(v1::Session {
                id: session.to_vec(),
                sequence,
            }),
            items: vec![v1::ReportItem {
                name: Some(self.circuits.get(circuit).name.clone()),
                // The first generation has mostly ended, so the report only counts in the totals
                // and does not close circuits that other clients opened.
                generation: Some(FIRST_GENERATION),
                outcomes: vec![v1::Outcome::Success.into()],
                metadata: metadata
                    .map(|(key, value)| (key.to_owned(), value.to_owned()))
                    .into(),
                ..Default::default()
            }],
        };
        let item = Item {
            circuit,
            outcomes: "S".into(),
            generation: Some(FIRST_GENERATION),
            ..Item::default()
        };
        let action = Action::Report {
            batch,
            session: session_name.to_owned(),
            items: vec![item],
        };
        let op = self.history.begin(client, action);
        let mut circuits = self.nodes.circuits(self.node);
        let answered = answer(TIMEOUT, circuits.report(timed(request, TIMEOUT))).await;
        let outcome = OpResult::of(&answered, Answer::reported);
        self.history.end(op, 1, outcome.clone());
        outcome
    }
}

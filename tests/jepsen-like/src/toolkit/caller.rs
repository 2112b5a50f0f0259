//! Single calls that a scenario makes at a chosen moment, through a chosen node. The history
//! records them like the calls of clients. Unless its name ends with `once`, a method repeats its
//! call until it is answered: a busy machine can cause an election at any time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use super::*;
use crate::circuits::{Circuits, expiry};
use crate::controls::metadata;
use crate::history::{Action, Answer, History, Item, Level, OpResult, ShownCircuit};
use crate::rpc::{Failure, Nodes};
use crate::workload::{BATCH_KEY, ITEM_KEY, session_id};

/// Calls can be concurrent, so each has its own client id, from this one on.
pub(crate) const FIRST_CALLER: u32 = 100_000;

type Answered<T> = Result<T, Failure>;

/// Makes calls. Nodes and circuits are named by their positions.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(super) nodes: Nodes,
    pub(super) history: Arc<History>,
    circuits: Arc<Circuits>,
    ids: Arc<AtomicU32>,
}

/// A batch with its place in a session. It can be sent any number of times.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    client: u32,
    sequence: u64,
    items: Vec<Item>,
    /// The operation in the history, after the first report.
    op: Option<usize>,
}

impl Batch {
    /// The next batch of the session, with these outcomes (`S` and `F`) for each of the circuits.
    pub(crate) fn next(&self, circuits: &[usize], outcomes: &str) -> Self {
        let item = |circuit: &usize| Item {
            circuit: *circuit,
            outcomes: outcomes.to_owned(),
            ..Item::default()
        };
        Self {
            client: self.client,
            sequence: self.sequence + 1,
            items: circuits.iter().map(item).collect(),
            op: None,
        }
    }

    pub(crate) fn of_generation(mut self, generation: u64) -> Self {
        for item in &mut self.items {
            item.generation = Some(generation);
        }
        self
    }

    fn session(&self) -> String {
        format!("{}-1", self.client)
    }

    fn name(&self) -> String {
        format!("{}-{}", self.session(), self.sequence)
    }

    fn action(&self) -> Action {
        Action::Report {
            batch: self.name(),
            session: self.session(),
            items: self.items.clone(),
        }
    }
}

impl Caller {
    pub(super) fn new(nodes: Nodes, circuits: Arc<Circuits>, history: Arc<History>) -> Self {
        Self {
            nodes,
            history,
            circuits,
            ids: Arc::new(AtomicU32::new(FIRST_CALLER)),
        }
    }

    pub(super) async fn register(&self, circuit: usize) -> Answered<()> {
        let request = v1::RegisterRequest {
            name: self.name(circuit),
            policy: Some(self.circuits.get(circuit).policy.clone()),
            metadata: metadata(circuit),
            ..Default::default()
        };
        match retry(|| self.register_once(circuit % 3, circuit, request.clone(), CALL_TIMEOUT)).await {
            // An earlier attempt has succeeded.
            Err(failure) if failure.refusal() == Some("ALREADY_REGISTERED") => Ok(()),
            result => result,
        }
    }

    /// Registers the first circuit again with 27 kB of metadata. This only fills the log.
    pub(crate) async fn fill_log_once(&self, node: usize) -> Answered<()> {
        let metadata = (0..30).map(|key| (format!("ballast-{key}"), "x".repeat(900)));
        let request = v1::RegisterRequest {
            name: self.name(0),
            if_exists: v1::IfExists::Keep.into(),
            metadata: metadata.collect(),
            ..Default::default()
        };
        self.register_once(node, 0, request, Duration::from_secs(1)).await
    }

    /// Adds about 300 KB to the log. Returns whether any of it was committed.
    pub(crate) async fn write_ballast_once(&self, node: usize) -> bool {
        let writes = futures::future::join_all((0..12).map(|_| self.fill_log_once(node))).await;
        writes.iter().any(Result::is_ok)
    }

    async fn register_once(
        &self,
        node: usize,
        circuit: usize,
        request: v1::RegisterRequest,
        within: Duration,
    ) -> Answered<()> {
        let action = Action::register(circuit, &request.policy.clone().unwrap_or_default());
        let call = call!(self.nodes.circuits(node), register, request, within);
        self.record(action, call, Answer::registered).await.map(drop)
    }

    pub(crate) async fn open(&self, node: usize, circuit: usize, duration: Duration) -> Answered<OpenPeriod> {
        retry(|| self.open_once(node, circuit, duration)).await
    }

    pub(super) async fn open_once(
        &self,
        node: usize,
        circuit: usize,
        duration: Duration,
    ) -> Answered<OpenPeriod> {
        let (reason, expiry_ms) = (format!("open-{}", self.id()), micros(duration) / 1000);
        let request = v1::OpenCircuitRequest {
            name: self.name(circuit),
            expiry: Some(expiry(expiry_ms)),
            reason: Some(reason.clone()),
            ..Default::default()
        };
        let action = Action::Open {
            circuit,
            expiry_ms: Some(expiry_ms),
            reason,
        };
        let sent = self.history.now();
        let call = call!(self.nodes.circuits(node), open_circuit, request);
        let response = self.record(action, call, Answer::changed).await?;
        Ok(OpenPeriod {
            circuit: response.circuit.unwrap_or_default(),
            duration: micros(duration),
            sent,
            acknowledged: self.history.now(),
        })
    }

    /// Closes a circuit, and returns its new state.
    pub(crate) async fn close(&self, node: usize, circuit: usize) -> Answered<v1::Circuit> {
        let close = || {
            let reason = format!("close-{}", self.id());
            let request = v1::CloseCircuitRequest {
                name: self.name(circuit),
                reason: Some(reason.clone()),
                ..Default::default()
            };
            let call = call!(self.nodes.circuits(node), close_circuit, request);
            self.record(Action::Close { circuit, reason }, call, Answer::changed)
        };
        Ok(retry(close).await?.circuit.unwrap_or_default())
    }

    /// Requests a permit, and returns whether the call is admitted.
    pub(crate) async fn acquire(&self, node: usize, circuit: usize) -> Answered<bool> {
        let request = v1::AcquireRequest {
            name: self.name(circuit),
            permit_id: rand::random::<[u8; 16]>().to_vec(),
        };
        let permit = hex::encode(&request.permit_id);
        let call = retry(|| call!(self.nodes.circuits(node), acquire, request.clone()));
        let answer = |response: &v1::AcquireResponse| Answer::Admission {
            admitted: response.admitted,
            state: response.state,
            generation: response.generation,
            permit: (!response.permit_id.is_empty()).then(|| hex::encode(&response.permit_id)),
        };
        let action = Action::Acquire { circuit, permit };
        Ok(self.record(action, call, answer).await?.admitted)
    }

    /// Reads a circuit with linearizable consistency.
    pub(crate) async fn read(&self, node: usize, circuit: usize) -> Answered<ShownCircuit> {
        let level = Level::Linearizable;
        let (action, call) = (Action::Status { circuit, level }, || {
            self.status(node, circuit, None)
        });
        self.record(action, retry(call), |shown| Answer::Status(shown.clone()))
            .await
    }

    /// Reads the local state of a node, which can be stale. This is not recorded.
    pub(crate) async fn read_local_once(&self, node: usize, circuit: usize) -> Answered<ShownCircuit> {
        let level = Some(v1::consistency::Level::Local(true));
        self.status(node, circuit, Some(v1::Consistency { level })).await
    }

    async fn status(
        &self,
        node: usize,
        circuit: usize,
        consistency: Option<v1::Consistency>,
    ) -> Answered<ShownCircuit> {
        let name = self.name(circuit);
        let request = v1::StatusRequest { name, consistency };
        let shown = call!(self.nodes.circuits(node), status, request).await?;
        Ok(ShownCircuit::of(shown.header.as_ref(), shown.circuit.as_ref()))
    }

    /// All circuits. This is not recorded.
    pub(crate) async fn list(&self) -> Answered<Vec<v1::Circuit>> {
        let mut request = v1::ListRequest {
            page_size: 1000,
            ..Default::default()
        };
        let mut all = Vec::new();
        loop {
            let page = retry(|| call!(self.nodes.circuits(0), list, request.clone())).await?;
            all.extend(page.circuits);
            if page.next_page_token.is_empty() {
                return Ok(all);
            }
            request.page_token = page.next_page_token;
        }
    }

    /// The first batch of a new session: see [`Batch::next`].
    pub(crate) fn batch(&self, circuits: &[usize], outcomes: &str) -> Batch {
        let session = Batch {
            client: self.id(),
            sequence: 0,
            items: Vec::new(),
            op: None,
        };
        session.next(circuits, outcomes)
    }

    /// Reports outcomes in a new session, and returns the revision.
    pub(crate) async fn write(&self, node: usize, circuits: &[usize], outcomes: &str) -> Answered<u64> {
        let mut batch = self.batch(circuits, outcomes);
        Ok(self.report(node, &mut batch).await?.revision)
    }

    /// Reports a success of the first circuit, without a session.
    pub(super) async fn write_once(&self, node: usize, within: Duration) -> Answered<v1::ReportResponse> {
        let batch = self.batch(&[0], "S");
        let mut request = self.request(&batch);
        request.session = None;
        let call = call!(self.nodes.circuits(node), report, request, within);
        self.record(batch.action(), call, Answer::reported).await
    }

    /// Reports a batch for the first time.
    pub(crate) async fn report(&self, node: usize, batch: &mut Batch) -> Answered<v1::ReportResponse> {
        let op = *batch.op.insert(self.history.begin(batch.client, batch.action()));
        let mut attempts = 0;
        let attempt = || {
            attempts += 1;
            call!(self.nodes.circuits(node), report, self.request(batch))
        };
        let result = retry(attempt).await;
        let outcome = OpResult::of(&result, Answer::reported);
        self.history.end_with(op, attempts, attempts - 1, outcome);
        result
    }

    /// Sends a reported batch again. It must get the `first` response (G3).
    pub(crate) async fn resend(&self, node: usize, batch: &Batch, first: &v1::ReportResponse) -> Findings {
        let mut findings = Findings::default();
        let again = retry(|| call!(self.nodes.circuits(node), report, self.request(batch))).await;
        if let Some(op) = batch.op {
            self.history.again(op, OpResult::of(&again, Answer::reported));
        }
        let first = Ok((first.revision, first.items.clone()));
        let again = again.map(|again| (again.revision, again.items));
        findings.require(again == first, "G3", || {
            format!("a batch got {first:?} at first, and {again:?} when it was sent again")
        });
        findings
    }

    /// Makes any other call.
    pub(crate) async fn record<T>(
        &self,
        action: Action,
        call: impl Future<Output = Answered<T>>,
        answer: impl FnOnce(&T) -> Answer,
    ) -> Answered<T> {
        let op = self.history.begin(self.id(), action);
        let result = call.await;
        self.history.end(op, 1, OpResult::of(&result, answer));
        result
    }

    fn request(&self, batch: &Batch) -> v1::ReportRequest {
        let outcome = |letter| match letter {
            'S' => i32::from(v1::Outcome::Success),
            _ => i32::from(v1::Outcome::Failure),
        };
        let item = |(position, item): (usize, &Item)| v1::ReportItem {
            name: self.name(item.circuit),
            generation: item.generation,
            outcomes: item.outcomes.chars().map(outcome).collect(),
            metadata: [
                (BATCH_KEY.into(), batch.name()),
                (ITEM_KEY.into(), position.to_string()),
            ]
            .into(),
            ..Default::default()
        };
        v1::ReportRequest {
            session: Some(v1::Session {
                id: session_id(&batch.session()).to_vec(),
                sequence: batch.sequence,
            }),
            items: batch.items.iter().enumerate().map(item).collect(),
        }
    }

    fn name(&self, circuit: usize) -> Option<v1::CircuitName> {
        Some(self.circuits.get(circuit).name.clone())
    }

    fn id(&self) -> u32 {
        self.ids.fetch_add(1, Ordering::Relaxed)
    }
}

//! A client that watches the views of all circuits on one node, with `Fleet.Watch`.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use brama_proto::v1;
use brama_proto::v1::fleet_client::FleetClient;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::check::views::HeldView;
use crate::circuits::Circuits;

/// Several heartbeats.
const SILENCE: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(200);

/// Returns all views that arrived until `stop`.
pub(super) async fn watch(node: Channel, circuits: Arc<Circuits>, stop: CancellationToken) -> Vec<HeldView> {
    let mut views = Vec::new();
    // Faults end streams, so errors are expected.
    while stop
        .run_until_cancelled(follow(&node, &circuits, &mut views))
        .await
        .is_some()
    {
        sleep(PAUSE).await;
    }
    views
}

async fn follow(node: &Channel, circuits: &Circuits, views: &mut Vec<HeldView>) -> anyhow::Result<()> {
    let wanted = circuits.iter().map(|(_, spec)| v1::WantedCircuit {
        name: Some(spec.name.clone()),
        ..Default::default()
    });
    let request = v1::SyncRequest {
        circuits: wanted.collect(),
        ..Default::default()
    };
    let mut client = FleetClient::new(node.clone());
    let mut stream = timeout(SILENCE, client.watch(request)).await??.into_inner();
    // The position of the newest view of each circuit. At revision 0, all are missing.
    let mut newest: Vec<_> = (views.len()..).take(circuits.len()).collect();
    views.extend((0..circuits.len()).map(|circuit| HeldView {
        circuit,
        revisions: vec![0],
        shown: None,
    }));
    while let Some(message) = timeout(SILENCE, stream.message()).await?? {
        for view in message.views {
            let circuit = view
                .name
                .as_ref()
                .and_then(|name| circuits.find(name))
                .context("a view of another circuit")?;
            newest[circuit] = views.len();
            views.push(HeldView {
                circuit,
                revisions: vec![view.revision],
                shown: (view.admit() != v1::Admit::Missing)
                    .then(|| (view.admit(), view.state(), view.generation)),
            });
        }
        if let Some(header) = message.header.filter(|_| message.has_quorum && !message.more) {
            for position in &newest {
                let revisions = &mut views[*position].revisions;
                if revisions.last() < Some(&header.revision) {
                    revisions.push(header.revision);
                }
            }
        }
    }
    Ok(())
}

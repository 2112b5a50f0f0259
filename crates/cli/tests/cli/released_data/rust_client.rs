//! The Rust client decides alone below feature level 7, and says what to do.

use std::time::Duration;

use brama_client::{CallError, Client, Mode, Policy, RejectionCause, StateName};

use super::{Cluster, TIMEOUT};

impl Cluster {
    /// The cluster must be below level 7. This raises its level.
    pub(super) fn check_rust_client(&self) {
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        let settings = Client::builder()
            .endpoints([self.client(1).to_string()])
            .timeout(TIMEOUT);
        let client = runtime.block_on(settings.connect()).expect("a connection");
        let circuit = client.circuit("of_the_rust_client");
        let until = async |what: &str, holds: &dyn Fn() -> bool| {
            let wait = async {
                while !holds() {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            tokio::time::timeout(TIMEOUT, wait).await.expect(what);
        };
        runtime.block_on(async {
            circuit
                .register(Policy::new().max_attempts(1))
                .await
                .expect("commands work");
            until("offline", &|| client.health().mode == Mode::Degraded).await;
            let advice = client.last_error().expect("the refusal of the node");
            assert!(advice.contains("brama cluster upgrade"), "{advice}");
            circuit.try_acquire().await.expect("admitted").failure("refused");
            let rejected = circuit.try_acquire().await;
            assert!(
                matches!(
                    rejected,
                    Err(CallError::Rejected {
                        cause: RejectionCause::Offline,
                        ..
                    })
                ),
                "{rejected:?}"
            );
            let refused = circuit.success().await.expect_err("the cluster takes no report");
            assert!(refused.to_string().contains("brama cluster upgrade"), "{refused}");
            assert_eq!(
                circuit.status().await.expect("queries work").state,
                StateName::Closed
            );
        });
        self.run(1, &["cluster", "upgrade"]);
        runtime.block_on(async {
            until("online", &|| client.health().mode == Mode::Connected).await;
            circuit.success().await.expect("the cluster takes reports");
        });
    }
}

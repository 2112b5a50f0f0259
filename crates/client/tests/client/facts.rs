//! What a node learns from the errors of a client.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use brama_client::{Circuit, Classified, Client, Failure, HttpStatus, Policy, Reasons};
use futures::StreamExt;
use tracing_subscriber::layer::{Context, SubscriberExt};

use crate::support::Cluster;

/// Like an error of the SDK of AWS, it has its facts only in its fields.
#[derive(Debug, thiserror::Error)]
#[error("service error")]
struct SdkError {
    status: u16,
    code: Option<&'static str>,
}

async fn last_finding(client: &Client, circuit: &Circuit) -> String {
    client.flush().await.unwrap();
    let last = circuit.status().await.unwrap().last_finding;
    last.map_or_else(String::new, |last| {
        format!("{} {:?}", last.meaning.name(), last.code)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn facts_decide_unless_the_program_names_the_class() {
    let cluster = Cluster::start().await;
    let builder = || cluster.settings(0);
    for (builder, code, expected) in [
        (builder(), "SlowDown", r#"throttled Some("SlowDown")"#),
        (builder(), "account_4711", "wrong_request None"),
        (
            builder().describe_failure(|_, failure: Failure| failure.class("own")),
            "SlowDown",
            "failure None",
        ),
        (
            builder().reasons(Reasons::Type),
            "SlowDown",
            r#"throttled Some("SlowDown")"#,
        ),
    ] {
        let client = builder.connect_lazy().unwrap();
        let circuit = client.circuit("a");
        circuit.register_with(Policy::new().adaptive(true)).await.unwrap();
        let error = SdkError {
            status: 400,
            code: Some(code),
        };
        let _ = circuit
            .call_with(async { Err::<(), _>(error) }, Classified::from_result)
            .await;
        assert_eq!(last_finding(&client, &circuit).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_403_is_throttled_only_with_a_time_and_in_an_adaptive_circuit() {
    let cluster = Cluster::start().await;
    for (is_adaptive, header, expected) in [
        (true, "retry-after", "throttled None"),
        (true, "age", ""),
        (false, "retry-after", ""),
    ] {
        let client = cluster.client(0);
        let circuit = client.circuit(format!("{is_adaptive}-{header}"));
        circuit
            .register(Policy::new().adaptive(is_adaptive).honor_retry_after(true))
            .await
            .unwrap();
        let response = async {
            http::Response::builder()
                .status(403)
                .header(header, "60")
                .body(())
        };
        assert_eq!(
            circuit
                .call_classified(response, HttpStatus)
                .await
                .unwrap()
                .status(),
            403
        );
        assert_eq!(last_finding(&client, &circuit).await, expected);
        assert_eq!(circuit.status().await.unwrap().incident, None);
    }
}

/// Counts the warnings about results, which are the events with the field `result`.
#[derive(Clone, Default)]
struct Warnings(Arc<AtomicUsize>);

impl<S: tracing::Subscriber> tracing_subscriber::Layer<S> for Warnings {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        self.0.fetch_add(
            event.fields().filter(|field| field.name() == "result").count(),
            Relaxed,
        );
    }
}

#[tokio::test]
async fn a_returned_stream_causes_one_warning() {
    let warnings = Warnings::default();
    let _log = tracing::subscriber::set_default(tracing_subscriber::registry().with(warnings.clone()));
    for warns in [false, true] {
        let client = Client::builder()
            .standalone(true)
            .warn_unseen(warns)
            .connect_lazy()
            .unwrap();
        let circuit = client.circuit("model");
        circuit.register(Policy::new()).await.unwrap();
        for _ in 0..2 {
            let stream = circuit
                .call_with(
                    async { Ok::<_, &str>(futures::stream::iter([1]).boxed()) },
                    |_| Classified::Success,
                )
                .await
                .unwrap();
            circuit
                .call(async { Ok::<Vec<_>, &str>(stream.collect().await) })
                .await
                .unwrap();
        }
        assert_eq!(warnings.0.load(Relaxed), usize::from(warns));
    }
}

#[tokio::test]
async fn a_plain_call_judges_a_response_by_its_status() {
    let client = Client::builder().standalone(true).connect_lazy().unwrap();
    let circuit = client.circuit("bank");
    circuit.register(Policy::new()).await.unwrap();
    for (status, header) in [(200, "a"), (404, "a"), (500, "a"), (503, "brama-rejected")] {
        let response = http::Response::builder().status(status).header(header, "open");
        circuit
            .call(async { response.body("status: 503") })
            .await
            .unwrap();
    }
    let totals = circuit.status().await.unwrap().totals;
    assert_eq!((totals.failures, totals.ignored), (1, 1));
}

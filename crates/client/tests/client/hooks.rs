//! What a program learns about its calls and its client.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{CallError, Circuit, Client, ClientBuilder, Policy};
use http::header::RETRY_AFTER;
use http::{Response, StatusCode};
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Meter, MeterProvider};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::metrics::data::{AggregatedMetrics, MetricData, ResourceMetrics};
use opentelemetry_sdk::metrics::exporter::PushMetricExporter;
use opentelemetry_sdk::metrics::{SdkMeterProvider, Temporality};
use parking_lot::Mutex;

use crate::support::patient;

fn with_metrics(meter: &Meter) -> ClientBuilder {
    let bounds = vec![0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
    let calls = meter.f64_histogram("brama.call.duration").with_unit("s");
    let calls = calls.with_boundaries(bounds).build();
    let online = meter.u64_gauge("brama.online").build();
    Client::builder()
        .on_call(move |circuit, outcome, duration| {
            let attributes = [
                KeyValue::new("circuit", circuit.identifier.to_string()),
                KeyValue::new("scope", circuit.scope.as_deref().unwrap_or("").to_owned()),
                KeyValue::new("outcome", outcome.name()),
            ];
            calls.record(duration.as_secs_f64(), &attributes);
        })
        .on_connectivity(move |is_online| online.record(is_online.into(), &[]))
}

/// The data points of the last export, as texts.
#[derive(Clone, Default)]
struct Exported(Arc<Mutex<Vec<String>>>);

impl PushMetricExporter for Exported {
    async fn export(&self, metrics: &ResourceMetrics) -> OTelSdkResult {
        let mut points = Vec::new();
        for metric in metrics.scope_metrics().flat_map(|scope| scope.metrics()) {
            match metric.data() {
                AggregatedMetrics::F64(MetricData::Histogram(calls)) => {
                    for point in calls.data_points() {
                        assert_eq!(point.bounds().last(), Some(10.0));
                        let mut labels: Vec<_> = point.attributes().map(|it| it.value.to_string()).collect();
                        labels.sort();
                        points.push(format!(
                            "{} {} {:.0}s",
                            labels.join(" "),
                            point.count(),
                            point.sum()
                        ));
                    }
                }
                AggregatedMetrics::U64(MetricData::Gauge(online)) => {
                    points.extend(
                        online
                            .data_points()
                            .map(|point| format!("online {}", point.value())),
                    );
                }
                _ => {}
            }
        }
        points.sort();
        *self.0.lock() = points;
        Ok(())
    }

    fn force_flush(&self) -> OTelSdkResult {
        Ok(())
    }

    fn shutdown_with_timeout(&self, _: Duration) -> OTelSdkResult {
        Ok(())
    }

    fn temporality(&self) -> Temporality {
        Temporality::Cumulative
    }
}

#[tokio::test(start_paused = true)]
async fn the_recipe_for_opentelemetry_exports_calls_and_connectivity() {
    let exported = Exported::default();
    let provider = SdkMeterProvider::builder()
        .with_periodic_exporter(exported.clone())
        .build();
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster
        .client_with(with_metrics(&provider.meter("shop")))
        .unwrap();
    let circuit = client.scoped("shop", "bank");
    circuit.register(Policy::new().max_attempts(1)).await.unwrap();
    for result in [Ok(()), Ok(()), Err("boom"), Ok(())] {
        let work = async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            result
        };
        let _ = circuit.call(work).await;
        cluster.settle().await;
    }
    provider.force_flush().unwrap();
    let calls = [
        "bank failure shop 1 2s",
        "bank rejected shop 1 0s",
        "bank shop success 2 4s",
    ];
    assert_eq!(*exported.0.lock(), [&calls[..], &["online 1"]].concat());

    cluster.cut_off();
    tokio::time::sleep(Duration::from_secs(10)).await;
    provider.force_flush().unwrap();
    assert_eq!(*exported.0.lock(), [&calls[..], &["online 0"]].concat());
}

#[tokio::test]
async fn a_hook_that_panics_or_hangs_stops_no_call_and_no_report() {
    let (_release, released) = std::sync::mpsc::channel::<()>();
    let released = Mutex::new(released);
    let settings = patient()
        .on_call(|_, _, _| panic!("on purpose"))
        .describe_failure(|_, _| panic!("on purpose"))
        .on_connectivity(move |_| _ = released.lock().recv());
    let cluster = FakeCluster::start().await.unwrap();
    let circuit = cluster.client_with(settings).unwrap().circuit("bank");
    circuit.register(Policy::new()).await.unwrap();
    cluster.settle().await;
    let called = circuit.call(async { Err::<(), _>("private") }).await;
    assert_eq!(called.unwrap_err().to_string(), "private");
    cluster.settle().await;
    let status = cluster.status(circuit.name()).unwrap();
    assert_eq!((status.totals.failures, status.last_reason), (1, None));
}

fn unavailable<E: Display>(circuit: &Circuit, error: &CallError<E>) -> Option<Response<String>> {
    let CallError::Rejected { cause, .. } = error else {
        return None;
    };
    let span = tracing::Span::current();
    span.record("brama.circuit", circuit.name().identifier.as_str());
    span.record("brama.rejection.cause", cause.name());
    let mut response = Response::new(error.to_string());
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    if let Some(seconds) = error.retry_after_secs() {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    Some(response)
}

#[tokio::test(start_paused = true)]
async fn the_handler_answers_a_rejection_with_503_and_marks_the_span() {
    use tracing::field::Empty;
    use tracing_subscriber::fmt::FormattedFields;
    use tracing_subscriber::fmt::format::DefaultFields;
    use tracing_subscriber::layer::SubscriberExt;
    use tracing_subscriber::registry::{LookupSpan, Registry};

    let client = Client::builder().standalone(true).connect().await.unwrap();
    let circuit = client.circuit("bank");
    circuit.register(Policy::new().max_attempts(1)).await.unwrap();
    let fail = async || circuit.call(async { Err::<(), _>("private") }).await.unwrap_err();
    assert!(unavailable(&circuit, &fail().await).is_none());
    tokio::time::sleep(Duration::from_millis(500)).await;
    let rejected = fail().await;

    let subscriber = Registry::default().with(tracing_subscriber::fmt::layer().with_ansi(false));
    let dispatch = tracing::Dispatch::new(subscriber);
    let _default = tracing::dispatcher::set_default(&dispatch);
    let span = tracing::info_span!("request", brama.circuit = Empty, brama.rejection.cause = Empty);
    let response = span.in_scope(|| unavailable(&circuit, &rejected)).unwrap();
    assert_eq!(response.status(), 503);
    assert_eq!(response.headers()[RETRY_AFTER], "60");
    assert_eq!(response.body(), "the circuit is open");
    let registry = dispatch.downcast_ref::<Registry>().unwrap();
    let recorded = registry.span(&span.id().unwrap()).unwrap();
    let extensions = recorded.extensions();
    let fields = extensions.get::<FormattedFields<DefaultFields>>().unwrap();
    assert_eq!(
        fields.as_str(),
        r#"brama.circuit="bank" brama.rejection.cause="open""#
    );
}

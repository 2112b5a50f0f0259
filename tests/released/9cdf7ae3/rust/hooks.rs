//! What a program learns about its calls and its client.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::sync::Arc;
use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{Client, ClientBuilder, Policy, blocking};
use opentelemetry::KeyValue;
use opentelemetry::metrics::{Meter, MeterProvider};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::metrics::data::{AggregatedMetrics, MetricData, ResourceMetrics};
use opentelemetry_sdk::metrics::exporter::PushMetricExporter;
use opentelemetry_sdk::metrics::{SdkMeterProvider, Temporality};
use parking_lot::Mutex;

use crate::support::within;

fn with_metrics(meter: &Meter) -> ClientBuilder {
    let calls = meter.f64_histogram("brama.call.duration").with_unit("s").build();
    let online = meter.u64_gauge("brama.online").build();
    Client::builder()
        .on_call(move |circuit, outcome, duration| {
            let circuit = KeyValue::new("circuit", circuit.to_string());
            let outcome = KeyValue::new("outcome", outcome.name());
            calls.record(duration.as_secs_f64(), &[circuit, outcome]);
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
    let circuit = client.circuit("bank");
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
    let calls = ["bank failure 1 2s", "bank rejected 1 0s", "bank success 2 4s"];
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
    let settings = Client::builder()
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

#[tokio::test]
async fn a_blocking_client_reports_its_last_outcomes_when_it_is_dropped() {
    let cluster = FakeCluster::start().await.unwrap();
    let circuit = cluster.client().unwrap().circuit("bank");
    circuit.register(Policy::new()).await.unwrap();
    within("an outcome", async {
        // A busy machine can take longer than the client waits.
        while cluster.status(circuit.name()).unwrap().totals.successes == 0 {
            let settings = Client::builder().endpoints([cluster.address()]);
            let program = move || {
                let client = blocking::Client::connect(settings.report_interval(Duration::MAX)).unwrap();
                client.circuit("bank").call(|| Ok::<_, String>(())).unwrap();
            };
            tokio::task::spawn_blocking(program).await.unwrap();
        }
    })
    .await;
}

//! What the exporters of OpenTelemetry get.

use std::collections::BTreeMap;
use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{CallOutcome, Client, NotMade, Policy, StateName, circuit_breaker};
use opentelemetry::trace::{FutureExt, TraceContextExt, Tracer, TracerProvider};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::metrics::data::{AggregatedMetrics, MetricData};
use opentelemetry_sdk::metrics::{InMemoryMetricExporter, SdkMeterProvider};
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider, SpanData};

use crate::support::{Cluster, Outcomes, within};

/// The attributes in the order of their keys, each with its last value.
fn shown<'a>(attributes: impl IntoIterator<Item = &'a KeyValue>) -> String {
    let last: BTreeMap<_, _> = (attributes.into_iter().map(|it| (it.key.as_str(), &it.value))).collect();
    let pairs = last
        .iter()
        .map(|(key, value)| format!("{}={value}", key.strip_prefix("brama.").unwrap()));
    pairs.collect::<Vec<_>>().join(" ")
}

/// The data points of a new export.
fn points(provider: &SdkMeterProvider, exporter: &InMemoryMetricExporter) -> Vec<String> {
    provider.force_flush().unwrap();
    let export = exporter.get_finished_metrics().unwrap().pop().unwrap();
    let meter = export
        .scope_metrics()
        .find(|it| it.scope().name() == "brama")
        .unwrap();
    let mut points = Vec::new();
    for metric in meter.metrics() {
        let name = metric.name();
        match metric.data() {
            AggregatedMetrics::F64(MetricData::Histogram(durations)) => {
                for point in durations.data_points() {
                    assert_eq!((point.bounds().last(), metric.unit()), (Some(300.0), "s"));
                    points.push(format!("{name} {} {:.0}", shown(point.attributes()), point.sum()));
                }
            }
            AggregatedMetrics::U64(MetricData::Sum(calls)) => {
                let calls = calls.data_points();
                points.extend(calls.map(|it| format!("{name} {} {}", shown(it.attributes()), it.value())));
            }
            AggregatedMetrics::U64(MetricData::Gauge(online)) => {
                points.extend(online.data_points().map(|it| format!("{name} {}", it.value())));
            }
            other => panic!("{other:?}"),
        }
    }
    points.sort();
    points
}

/// Runs `work` in a new span, and returns that span as exported after `finish`.
async fn traced<T>(work: impl Future<Output = T>, finish: impl FnOnce(T)) -> SpanData {
    let exporter = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder()
        .with_simple_exporter(exporter.clone())
        .build();
    let context = Context::new().with_span(provider.tracer("shop").start("request"));
    finish(work.with_context(context).await);
    let [span] = exporter.get_finished_spans().unwrap().try_into().unwrap();
    span
}

#[tokio::test(start_paused = true)]
async fn calls_and_connectivity_become_metrics_beside_the_hook_of_the_program() {
    let (exporter, outcomes) = (InMemoryMetricExporter::default(), Outcomes::default());
    let provider = SdkMeterProvider::builder()
        .with_periodic_exporter(exporter.clone())
        .build();
    let settings = Client::builder().opentelemetry(&provider);
    let cluster = FakeCluster::start().await.unwrap();
    let circuit = cluster
        .client_with(outcomes.of(settings))
        .unwrap()
        .scoped("shop", "bank");
    circuit.register(Policy::new().max_attempts(1)).await.unwrap();
    for result in [Ok(()), Ok(()), Err("boom"), Ok(())] {
        let work = async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            result
        };
        let _ = circuit.call(work).await;
        cluster.settle().await;
    }
    assert_eq!(outcomes.take().last(), Some(&CallOutcome::Rejected));
    let expected = [
        "brama.call.duration circuit=bank outcome=failure scope=shop 2",
        "brama.call.duration circuit=bank outcome=success scope=shop 4",
        "brama.calls circuit=bank outcome=failure scope=shop 1",
        "brama.calls circuit=bank outcome=rejected rejection.cause=open scope=shop 1",
        "brama.calls circuit=bank outcome=success scope=shop 2",
        "brama.online 1",
    ];
    assert_eq!(points(&provider, &exporter), expected);

    cluster.cut_off();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(points(&provider, &exporter).last().unwrap(), "brama.online 0");
}

#[circuit_breaker("first", client = client, fallback = ask_second)]
async fn ask(client: &Client) -> Result<(), NotMade> {
    Ok(())
}

async fn ask_second(client: &Client, _: NotMade) -> Result<(), NotMade> {
    client.circuit("second").try_acquire().await?.success();
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_span_keeps_a_rejection_that_a_fallback_has_hidden() {
    let cluster = FakeCluster::start().await.unwrap();
    let settings = Client::builder().opentelemetry(&SdkMeterProvider::default());
    let client = cluster.client_with(settings).unwrap();
    let span = traced(ask(&client), Result::unwrap).await;
    assert_eq!(shown(&span.attributes), "circuit=first outcome=success");
    assert!(span.events.is_empty());

    cluster.settle().await;
    let first = client.circuit("first");
    cluster.set_state(&first, StateName::Open).await.unwrap();
    let span = traced(ask(&client), Result::unwrap).await;
    let expected = "circuit=second outcome=success rejection.cause=open rejection.circuit=first";
    assert_eq!(shown(&span.attributes), expected);
    let [event] = &span.events[..] else {
        panic!("{span:?}")
    };
    assert_eq!(event.name, "brama.rejected");
    assert_eq!(
        shown(&event.attributes),
        "circuit=first outcome=rejected rejection.cause=open"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_marks_the_span_of_its_admission_and_a_stop_names_the_outage() {
    let cluster = Cluster::start().await;
    let settings = cluster.settings(0).opentelemetry(&SdkMeterProvider::default());
    let circuit = settings.connect_lazy().unwrap().circuit("model");
    // Without a number of attempts, only a stop can reject the calls.
    let policy = Policy::new().adaptive(true).max_attempts(u32::MAX);
    circuit.register(policy).await.unwrap();
    for _ in 0..300 {
        circuit.try_acquire().await.unwrap().success();
    }
    let span = traced(circuit.try_acquire(), |permit| {
        let mut permit = permit.unwrap();
        permit.item();
        permit.failure("cut");
    });
    assert_eq!(shown(&span.await.attributes), "circuit=model outcome=failure");

    let fail = async || circuit.call(async { Err::<(), _>("refused") }).await;
    within("the rejection of a stop", async {
        while !shown(&traced(fail(), drop).await.attributes).contains("rejection.cause=outage") {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    cluster.stop().await;
}

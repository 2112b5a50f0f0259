//! How the HTTP responses and the client errors of guarded calls count.

use std::time::Duration;

use brama_client::{
    Circuit, ClassRule, Classified, Client, HttpStatus, NotMade, Policy, StateName, circuit_breaker,
};
use http::Response;

use crate::support::{Cluster, within};

fn response(status: u16) -> Response<&'static str> {
    let head = Response::builder().status(status).header("retry-after", "90");
    head.body("body").unwrap()
}

#[circuit_breaker("http", client = client)]
async fn of_http(client: &Client, status: u16) -> Result<Response<&'static str>, NotMade> {
    Ok(response(status))
}

#[circuit_breaker("reqwest", client = client)]
async fn of_reqwest(client: &Client, status: u16) -> Result<reqwest::Response, NotMade> {
    Ok(response(status).into())
}

#[derive(Debug)]
struct Order {
    status: u16,
}

#[circuit_breaker("record", client = client)]
async fn of_record(client: &Client, status: u16) -> Result<Order, NotMade> {
    Ok(Order { status })
}

async fn classified(circuit: &Circuit, status: u16) -> bool {
    let work = async { Ok::<_, std::io::Error>(response(status)) };
    circuit.call_classified(work, HttpStatus).await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_function_that_returns_a_response_counts_by_its_status() {
    let cluster = Cluster::start().await;
    let client = cluster.client(0);
    for name in ["http", "reqwest", "record"] {
        let policy = Policy::new().honor_retry_after(true);
        client.circuit(name).register(policy).await.unwrap();
    }
    for status in [200, 404, 401, 401, 503] {
        assert_eq!(of_http(&client, status).await.unwrap().status(), status);
        let returned = of_reqwest(&client, status).await.unwrap();
        assert_eq!(returned.text().await.unwrap(), "body");
        assert_eq!(of_record(&client, status).await.unwrap().status, status);
    }
    client.flush().await.unwrap();
    for name in ["http", "reqwest"] {
        let circuit = client.circuit(name);
        let status = circuit.status().await.unwrap();
        assert_eq!(
            (status.totals.successes, status.totals.failures),
            (4, 1),
            "{name}"
        );
        assert_eq!(
            status.client_errors.iter().collect::<Vec<_>>(),
            [(401, 2), (404, 1)]
        );
        within("the open circuit", async {
            while circuit.known_state() != Some(StateName::Open) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        })
        .await;
        assert!(circuit.ready_in() > Duration::from_secs(60), "{name}");
    }
    let record = client.circuit("record").status().await.unwrap();
    assert_eq!((record.totals.successes, record.client_errors.total()), (5, 0));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_4xx_is_a_failure_only_by_a_rule_with_a_number() {
    let cluster = Cluster::start().await;
    let three = ClassRule::MaxAttempts(3);
    let standalone = Client::builder().standalone(true).connect_lazy().unwrap();
    for client in [cluster.client(0), standalone] {
        for (number, (policy, opens)) in [
            (Policy::new().class("401", three), true),
            (Policy::new().class("4xx", three), true),
            (
                Policy::new().class("4xx", three).class("401", ClassRule::Ignored),
                false,
            ),
            (Policy::new().class("404", three), false),
            (Policy::new().adaptive(true), false),
        ]
        .into_iter()
        .enumerate()
        {
            let circuit = client.circuit(number.to_string());
            circuit.register(policy).await.unwrap();
            for _ in 0..3 {
                assert!(classified(&circuit, 401).await);
            }
            client.flush().await.unwrap();
            assert_eq!(classified(&circuit, 200).await, !opens, "{number}");
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_own_rule_of_a_program_wins() {
    let cluster = Cluster::start().await;
    let client = cluster.client(0);
    let circuit = client.circuit("own");
    let policy = Policy::new().class("401", ClassRule::MaxAttempts(1));
    circuit.register(policy).await.unwrap();
    for status in [401, 503] {
        let work = async { Ok::<_, String>(response(status)) };
        circuit.call_with(work, |_| Classified::Success).await.unwrap();
    }
    client.flush().await.unwrap();
    let status = circuit.status().await.unwrap();
    assert_eq!((status.totals.successes, status.client_errors.total()), (2, 0));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_offline_breaker_counts_no_client_error() {
    let adaptive = || Policy::new().adaptive(true);
    let duplicate = "duplicate key value violates unique constraint \"orders_pkey\"";
    for (policy, error, opens) in [
        (adaptive(), "404 Not Found", false),
        (adaptive(), duplicate, false),
        (adaptive(), "401 Unauthorized", false),
        (adaptive(), "401 Unauthorized: invalid_api_key", true),
        (adaptive(), "429 Too Many Requests", true),
        (adaptive(), "500 Internal Server Error", true),
        (
            adaptive().class("404", ClassRule::MaxAttempts(3)),
            "404 Not Found",
            true,
        ),
        (Policy::new(), "404 Not Found", false),
    ] {
        let client = Client::builder().standalone(true).connect_lazy().unwrap();
        let circuit = client.circuit("orders");
        circuit.register(policy).await.unwrap();
        let mut is_rejected = false;
        for _ in 0..50 {
            let result = circuit.call(async { Err::<(), _>(error) }).await;
            is_rejected |= result.unwrap_err().is_rejected();
        }
        assert_eq!(is_rejected, opens, "{error}");
    }
}

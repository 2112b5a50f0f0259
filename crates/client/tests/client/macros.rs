//! Functions behind `#[circuit_breaker]` compile without warnings, however they are written.

#![deny(warnings)]

use std::time::Duration;

use brama_client::testing::{FakeCluster, with_client};
use brama_client::{CallOutcome, Elapsed, NotMade, circuit_breaker};
use futures::stream::{self, BoxStream, StreamExt};

use crate::support::{Outcomes, patient};

#[rustfmt::skip]
#[circuit_breaker("written")]
async fn on_one_line() -> Result<u32, NotMade> { Ok(1) }

#[rustfmt::skip]
#[circuit_breaker("written")]
fn on_one_line_blocking() -> Result<u32, NotMade> { Ok(1) }

#[circuit_breaker("written")]
async fn with_items(text: &str) -> anyhow::Result<u32> {
    #![allow(dead_code)]
    const BASE: u32 = 10;
    struct Unused;
    if text.is_empty() {
        return Ok(0);
    }
    let digit: u32 = text.parse()?;
    Ok(BASE + digit)
}

struct Bank {
    paid: u32,
}

impl Bank {
    #[circuit_breaker("written", scope = "bank")]
    async fn pay(&mut self, amount: u32) -> Result<&u32, NotMade> {
        self.paid += amount;
        Ok(&self.paid)
    }
}

#[tokio::test(start_paused = true)]
async fn functions_are_written_in_many_ways() {
    let cluster = FakeCluster::start().await.unwrap();
    with_client(cluster.client().unwrap(), async {
        assert_eq!(on_one_line().await.unwrap(), 1);
        assert_eq!(on_one_line_blocking().unwrap(), 1);
        assert_eq!(with_items("").await.unwrap(), 0);
        assert_eq!(with_items("7").await.unwrap(), 17);
        assert!(with_items("x").await.is_err());
        assert_eq!(*Bank { paid: 1 }.pay(2).await.unwrap(), 3);
    })
    .await;
}

#[circuit_breaker("streamed", stream_timeout = Duration::from_secs(1))]
async fn numbers(text: &str) -> anyhow::Result<BoxStream<'_, anyhow::Result<u32>>> {
    anyhow::ensure!(!text.is_empty(), "no text");
    let numbers = stream::iter(text.split(' ')).map(|word| Ok(word.parse()?));
    Ok(numbers.chain(stream::pending()).boxed())
}

#[tokio::test(start_paused = true)]
async fn a_function_with_a_stream_timeout_ends_with_its_stream() {
    let (cluster, outcomes) = (FakeCluster::start().await.unwrap(), Outcomes::default());
    let client = cluster.client_with(outcomes.of(patient())).unwrap();
    with_client(client, async {
        let last = async |text| numbers(text).await?.take(2).collect::<Vec<_>>().await.remove(1);
        assert_eq!(last("1 2").await.unwrap(), 2);
        assert_eq!(outcomes.take(), [CallOutcome::Success]);
        assert!(last("1 x").await.unwrap_err().is::<std::num::ParseIntError>());
        assert!(last("1").await.unwrap_err().is::<Elapsed>());
        assert_eq!(last("").await.unwrap_err().to_string(), "no text");
        assert_eq!(outcomes.take(), [CallOutcome::Failure; 3]);
    })
    .await;
}

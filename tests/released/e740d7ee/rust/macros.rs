//! Functions behind `#[circuit_breaker]` compile without warnings, however they are written.

#![deny(warnings)]

use brama_client::testing::{FakeCluster, with_client};
use brama_client::{NotMade, circuit_breaker};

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

//! The fallback of a rejected call, beside a probe that is then cancelled.

use std::time::Duration;

use brama_client::{Client, NotMade, Policy, circuit_breaker};
use futures::FutureExt;

#[circuit_breaker("shop", client = client, fallback = cached)]
async fn price(client: &Client, is_cached: bool) -> Result<u32, NotMade> {
    Ok(1)
}

async fn cached(_: &Client, is_cached: bool, why: NotMade) -> Result<u32, NotMade> {
    if is_cached { Ok(0) } else { Err(why) }
}

#[tokio::test(start_paused = true)]
async fn siblings_wait_only_after_a_fallback_that_has_failed() {
    for is_cached in [true, false] {
        let client = Client::builder().standalone(true).connect_lazy().unwrap();
        let circuit = client.circuit("shop");
        circuit.register(Policy::new().max_attempts(1)).await.unwrap();
        circuit.try_acquire().await.unwrap().failure("down");
        tokio::time::sleep(Duration::from_secs(61)).await;

        let probe = circuit.try_acquire().await.unwrap();
        assert_eq!(price(&client, is_cached).await.is_ok(), is_cached);
        drop(probe);
        let _probe = circuit.try_acquire().await.unwrap();
        let answered = (0..29).filter_map(|_| price(&client, true).now_or_never());
        assert_eq!(answered.count(), if is_cached { 29 } else { 0 });
    }
}

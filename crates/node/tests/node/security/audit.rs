//! What events say about changes, and to whom.

use serde_json::Value;

use super::SecureCluster;
use super::requests::bearer;

/// A field of all events with a type.
fn fields<'a>(events: &'a [Value], kind: &str, field: &str) -> Vec<&'a str> {
    let of_kind = events.iter().filter(|event| event["type"] == kind);
    of_kind
        .map(|event| event[field].as_str().unwrap_or_default())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_changes_of_members_that_were_made_are_recorded() {
    let cluster = SecureCluster::three("required").await;
    let admin = cluster.admin_header();
    let remove = |i: usize| format!("DELETE /v1/cluster/members/{}", i + 1);
    let leader = cluster.cluster.leader().await;
    let (follower, last) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.send(follower, &admin, &remove(8)).await.expect(409);
    // A node removes itself, and another one removes the leader.
    cluster.must(follower, &remove(follower)).await;
    cluster.must(last, &remove(leader)).await;
    cluster.send(last, &admin, &remove(last)).await.expect(409);
    let events = cluster.events(last, &admin, "").await;
    let mut recorded = fields(&events, "cluster_changed", "reason");
    // A record is repeated if a change of the leader hides its outcome.
    recorded.dedup();
    assert_eq!(
        recorded,
        [follower, leader].map(|i| format!("remove node {}", i + 1))
    );
    cluster.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_have_the_address_that_a_trusted_proxy_names() {
    for (file, expected) in [
        ("", "127.0.0.1"),
        ("security.trusted_proxies = ['127.0.0.0/8']", "192.0.2.7"),
    ] {
        let cluster = SecureCluster::one_node("required", file).await;
        let headers = format!(
            "{}\nX-Forwarded-For: 192.0.2.66, 192.0.2.7",
            cluster.admin_header()
        );
        cluster
            .send(0, &headers, r#"POST /v1/tokens {"name":"a","role":"observe"}"#)
            .await
            .expect(200);
        let events = cluster.events(0, &headers, "").await;
        assert_eq!(fields(&events, "token_created", "origin"), ["", expected]);
        cluster.cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_hidden_profiles_have_no_details() {
    let cluster = SecureCluster::one_node("required", "").await;
    for scope in ["secret", "shop"] {
        let profile = format!(r#"{{"policy":{{"max_attempts":3}},"bindings":[{{"scope":"{scope}"}}]}}"#);
        cluster
            .must(0, &format!("PUT /v1/profiles/{scope} {profile}"))
            .await;
    }
    let shop = bearer(
        &cluster
            .new_token(0, r#""name":"shop","role":"observe","scopes":["shop"]"#)
            .await,
    );
    let events = cluster.events(0, &shop, "").await;
    for (field, value) in [("profile", "shop"), ("actor", "first"), ("origin", "127.0.0.1")] {
        assert_eq!(fields(&events, "profile_changed", field), ["", value]);
    }
    let filtered = cluster.events(0, &shop, "&filter=true").await;
    assert_eq!(fields(&filtered, "profile_changed", "profile"), ["shop"]);
    let all = cluster.events(0, &cluster.admin_header(), "").await;
    assert_eq!(fields(&all, "profile_changed", "profile"), ["secret", "shop"]);
    cluster.cluster.stop().await;
}

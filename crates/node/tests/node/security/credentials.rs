//! The header `Authorization`, and the cookie of the dashboard.

use super::SecureCluster;
use super::requests::bearer;

const READ: &str = "GET /v1/policy";
const BASIC: &str = "Authorization: Basic cHJveHk6c2VjcmV0";

/// Returns `NAME=VALUE`, the lifetime in seconds, and the other attributes.
async fn sign_in(cluster: &SecureCluster, token: &str) -> (String, u64, String) {
    let request = format!(r#"POST /ui/session {{"token":"{token}"}}"#);
    let answer = cluster.send(0, "", &request).await.expect(204);
    let (cookie, rest) = answer
        .header("set-cookie")
        .unwrap()
        .split_once("; Max-Age=")
        .unwrap();
    let (seconds, attributes) = rest.split_once("; ").unwrap();
    (cookie.to_owned(), seconds.parse().unwrap(), attributes.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_is_no_token_and_works_on_all_nodes_until_its_token_ends() {
    let cluster = SecureCluster::three("required").await;
    let token = cluster.new_token(0, r#""name":"alice","role":"admin""#).await;
    let (cookie, seconds, _) = sign_in(&cluster, &token).await;
    assert_eq!(seconds, 8 * 3600);
    let (name, value) = cookie.split_once('=').unwrap();
    assert!(!value.contains(token.rsplit('_').next().unwrap()));

    // A browser sends the cookies of all programs on a host.
    let other = SecureCluster::one_node("migrate", "").await;
    let (foreign, _, attributes) = sign_in(&other, other.cluster.certificates().first_token()).await;
    assert!(!foreign.starts_with(name));
    assert_eq!(attributes, "Path=/; HttpOnly; SameSite=Strict; Secure");
    other.cluster.stop().await;
    let browser = format!("{BASIC}\nCookie: city=Köln; {foreign}; {cookie}");
    for i in 0..3 {
        cluster.send(i, &browser, READ).await.expect(200);
    }

    cluster.send(0, &bearer(value), READ).await.expect(401);
    let renew = format!(r#"POST /ui/session {{"token":"{value}"}}"#);
    cluster.send(0, &browser, &renew).await.expect(401);
    cluster
        .send(0, &browser, r#"POST /v1/tokens {"name":"b","role":"admin"}"#)
        .await
        .expect(403);

    cluster.must(0, "DELETE /v1/tokens/alice").await;
    let again = cluster
        .new_token(0, r#""name":"alice","role":"admin","expires_in_ms":60000"#)
        .await;
    for i in 0..3 {
        cluster.send(i, &browser, READ).await.expect(401);
    }
    assert!((30..=60).contains(&sign_in(&cluster, &again).await.1));
    cluster.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mark_signs_out_its_own_session_and_no_other() {
    let cluster = SecureCluster::one_node("required", "").await;
    let token = cluster.cluster.certificates().first_token();
    let (first, second) = (sign_in(&cluster, token).await.0, sign_in(&cluster, token).await.0);
    let session = async |headers: &str| cluster.send(0, headers, "GET /ui/session").await.json();
    let before = session(&format!("Cookie: {first}")).await;
    assert_eq!(before["signed_in"], true);
    let mark = format!("brama_signed_out_{}=1", before["id"].as_str().unwrap());

    let marked = format!("Cookie: {first}; {mark}");
    cluster.send(0, &marked, READ).await.expect(401);
    let after = session(&marked).await;
    assert_eq!(after["signed_in"], false);
    assert_eq!(after["id"], before["id"]);
    let other = format!("Cookie: {mark}; {second}");
    cluster.send(0, &other, READ).await.expect(200);
    assert_ne!(session(&other).await["id"], before["id"]);
    cluster.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn authentication_follows_the_rules_of_http_and_refusals_are_counted() {
    let cluster = SecureCluster::one_node("required", "").await;
    let token = cluster.cluster.certificates().first_token();
    for headers in [
        &format!("Authorization: bEARER  {token}"),
        &format!("{BASIC}\n{}", bearer(token)),
    ] {
        cluster.send(0, headers, READ).await.expect(200);
    }
    let in_cookie = format!("Cookie: brama_token={token}");
    for headers in ["", BASIC, &bearer("brama_first_00"), &in_cookie] {
        let answer = cluster.send(0, headers, READ).await.expect(401);
        assert_eq!(answer.header("www-authenticate"), Some(r#"Bearer realm="brama""#));
    }
    let slow = bearer(
        &cluster
            .new_token(0, r#""name":"slow","role":"observe","max_calls_per_second":1"#)
            .await,
    );
    cluster.send(0, &slow, "GET /v1/tokens").await.expect(403);
    while cluster.send(0, &slow, READ).await.status == 200 {}
    for (reason, count) in [
        ("UNAUTHENTICATED", 4),
        ("PERMISSION_DENIED", 1),
        ("OVERLOADED", 1),
    ] {
        assert_eq!(
            cluster
                .metric(&format!("brama_refusals_total{{reason=\"{reason}\"}}"))
                .await,
            count,
            "{reason}"
        );
    }
    for (request, status) in [
        ("POST /ui/session {", 400),
        ("POST /ui/session {}", 422),
        ("PUT /ui/session", 405),
        ("DELETE /ui/session?path=/%3BDomain=example.com", 400),
    ] {
        let answer = cluster.send(0, "", request).await.expect(status);
        assert_eq!(answer.header("content-type"), Some("application/problem+json"));
    }
    cluster.cluster.stop().await;
}

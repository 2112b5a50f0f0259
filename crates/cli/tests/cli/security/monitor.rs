//! What a token with limited scopes sees of incidents, traffic, clients and webhooks.

use crate::security::site::Site;
use crate::support::eventually;

#[test]
fn a_scoped_token_sees_no_circuit_and_no_client_of_another_scope() {
    let site = Site::started();
    if !site.has("curl") {
        return;
    }
    for (scope, node) in [("shop", 2), ("hidden", 3)] {
        let options = format!(
            "--scope {scope} --token-file {scope}.token --endpoints {}",
            site.address(node)
        );
        site.sh(&format!(
            "brama token create {scope}-token --role admin --scope {scope} --out {scope}.token
             unset BRAMA_TOKEN_FILE
             brama register db --max-attempts 1 --expiry never {options}
             brama failure db {options}
             brama reset db {options}
             brama failure db {options}"
        ));
    }
    let get = |token: &str, path: &str| {
        let url = format!("https://{}{path}", site.address(1));
        site.sh(&format!(
            "curl -s --cacert ca.crt -H \"Authorization: Bearer $(cat {token}.token)\" '{url}'"
        ))
        .out
    };
    for path in [
        "/v1/incidents",
        "/v1/traffic",
        "/v1/clients",
        "/v1/dependencies",
        "/metrics/circuits",
    ] {
        println!("waiting for {path}");
        eventually(|| get("admin", path).contains("hidden").then_some(()));
        let seen = eventually(|| Some(get("shop", path)).filter(|seen| seen.contains("shop")));
        assert!(!seen.contains("hidden"), "{path}: {seen}");
    }
    for path in [
        "/v1/circuits/db/callers",
        "/v1/circuits/db/traffic",
        "/v1/circuits/db/incidents",
        "/v1/webhooks",
    ] {
        let scope = if path.contains("db") { "?scope=hidden" } else { "" };
        let refused = get("shop", &format!("{path}{scope}"));
        assert!(refused.contains("has no rights"), "{path}: {refused}");
    }
    assert!(get("shop", "/v1/identity").contains(r#""name":"shop-token""#));
}

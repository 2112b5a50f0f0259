//! A token for one scope applies, prunes and exports only the circuits of that scope.

use v1::policies_client::PoliciesClient;

use super::*;

fn request(circuits: &[(&str, &str)]) -> v1::ApplyPoliciesRequest {
    let entries = circuits.iter().map(|(scope, identifier)| v1::CircuitEntry {
        name: Some(scoped(scope, identifier)),
        ..Default::default()
    });
    v1::ApplyPoliciesRequest {
        owner: "team".into(),
        circuits: entries.collect(),
        prune: true,
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_for_one_scope_keeps_the_entries_of_that_scope() {
    let secure = SecureCluster::one_node("required", "").await;
    let token = secure
        .create_token("shop", v1::AccessRole::Operate, &["shop"])
        .await;
    let mut admin = PoliciesClient::new(secure.admin(0).await);
    let mut shop = PoliciesClient::new(secure.channel(0, &token).await);
    let mut all = request(&[("shop", "old"), (HIDDEN[0], HIDDEN[1])]);
    all.defaults = Some(v1::DefaultsEntry::default());
    admin.apply(all.clone()).await.unwrap();

    for (refused, path) in [
        (all, "defaults "),
        (request(&[("shop", "a"), ("mail", "a")]), "circuits[1] "),
    ] {
        let status = shop.apply(refused).await.unwrap_err();
        assert_eq!(status.code(), Code::PermissionDenied);
        assert!(status.message().starts_with(path), "{status}");
    }
    let applied = shop
        .apply(request(&[("shop", "new")]))
        .await
        .unwrap()
        .into_inner();
    let actions: Vec<_> = applied.entries.iter().map(|entry| &entry.action).collect();
    assert_eq!(actions, ["add", "remove"]);

    let everything = v1::ExportPoliciesRequest::default;
    let own = shop.export(everything()).await.unwrap().into_inner();
    assert_eq!((own.circuits.len(), own.defaults), (1, None));
    let all = admin.export(everything()).await.unwrap().into_inner();
    assert_eq!((all.circuits.len(), all.defaults.is_some()), (2, true));
    secure.cluster.stop().await;
}

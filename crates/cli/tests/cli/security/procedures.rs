//! The procedures of the docs, as they are written.

use crate::security::site::{Site, all_blocks, blocks};

const ALL: [usize; 3] = [1, 2, 3];
/// A write through each node, and a request of a client that verifies chain and host name.
const USE_EACH_NODE: &str = "for node in ${BRAMA_ENDPOINTS//,/ }; do
    brama register used --if-exists update --endpoints $node
    curl -sS --fail --cacert ca.crt https://$node/livez
done";

#[test]
fn certificates_and_cas_are_replaced_in_a_running_cluster() {
    let mut site = Site::started();
    let [renew] = blocks("security.md", "Renew a certificate", "sh");
    site.change_files(&[1], &renew);
    site.sh(USE_EACH_NODE);

    site.sh("cp ca.crt first.crt; mkdir company; cd company
        openssl req -x509 -newkey rsa:2048 -nodes -days 900 -subj /O=Example/CN=Root -keyout root.key -out root.crt
        openssl genrsa -traditional -out issuing.key 2048
        openssl req -x509 -key issuing.key -days 800 -subj /DC=com/DC=example/CN=Issuing \
            -CA root.crt -CAkey root.key -out issuing.crt");
    for heading in ["Replace the CA", "Use a company's CA"] {
        for step in blocks::<3>("security.md", heading, "sh") {
            site.change_files(&ALL, &step);
            site.sh(USE_EACH_NODE);
        }
        // Only new connections between nodes show that they accept each other.
        site.restart(2);
        site.says("brama list --ca first.crt", 6, "--ca or BRAMA_CA");
    }
}

#[test]
fn the_client_port_gets_a_public_certificate() {
    let heading = "A public certificate for the client port";
    let mut site = Site::init(1);
    site.sh("brama cert ca --out public");
    site.openssl_leaf("web", "public/ca", "serverAuth", "DNS:localhost");
    site.sh("mv web.crt public/fullchain.pem; mv web.key public/privkey.pem");
    let [keys] = blocks("security.md", heading, "toml");
    site.edit_config(1, |text| format!("{text}{keys}"));
    site.start(&[1]);
    let [commands] = blocks("security.md", heading, "sh");
    site.sh(&format!(
        "export SSL_CERT_FILE=public/ca.crt CURL_CA_BUNDLE=public/ca.crt\n{commands}"
    ));
    site.sh("brama list --endpoints brama.example.com:7401 --ca ca.crt
        brama list --endpoints brama.example.com:7401 --ca public/ca.crt
        curl --fail --cacert ca.crt https://127.0.0.1:7401/livez");

    // Public CAs vouch for a host, and not for the URI of a node.
    site.change_files(&[1], "brama cert node 1 --replace --host other.internal");
    let list = "brama list --endpoints https://127.0.0.1:7401";
    site.sh(list);
    site.says(
        &format!("SSL_CERT_FILE=ca.crt env -u BRAMA_CA {list}"),
        6,
        "not for 127.0.0.1",
    );
    site.write(
        "bundle.crt",
        &(site.read("public/ca.crt").repeat(100) + &site.read("ca.crt")),
    );
    site.says(&format!("{list} --ca bundle.crt"), 6, "not for 127.0.0.1");
}

#[test]
fn a_node_is_added_to_a_secured_cluster() {
    let mut site = Site::started();
    let [certificate, promote] = blocks("upgrade.md", "Add a node", "sh");
    let [config] = blocks("upgrade.md", "Add a node", "toml");
    site.write("node4.toml", &config);
    site.remove_security(4);
    site.serve(4);
    site.wait_for_log("node4", "it requires TLS");
    site.wait_for_log("node1", "refused a node that does not use TLS");
    site.end("node4", "TERM");

    site.sh(&certificate);
    site.write("node4.toml", &config);
    site.start(&[4]);
    site.until(&promote);
    // Three of four voters are a majority only with the new one.
    site.end("node3", "TERM");
    site.sh("brama register added --if-exists keep --endpoints db4.internal:7401");
}

#[test]
fn every_section_with_commands_has_a_test() {
    let tested = [
        "A new cluster",
        "Who may do what",
        "Lost all tokens",
        "Who did it",
        "Renew a certificate",
        "Replace the CA",
        "Use a company's CA",
        "A public certificate for the client port",
        "Switch a running cluster",
        "Prepare the nodes",
    ];
    for (heading, _) in all_blocks("security.md", "sh") {
        assert!(tested.contains(&heading.as_str()), "{heading}");
    }
}

#[test]
fn a_new_cluster_gets_tokens_and_recovers_from_their_loss() {
    let block = |heading| blocks::<1>("security.md", heading, "sh").concat();
    // Each line is one way to begin.
    for init in block("A new cluster").lines() {
        let mut site = Site::empty();
        site.sh(&format!("{init}\ncp brama/* ."));
        site.start(&ALL);
        site.sh(&block("Who may do what"));
        site.says("brama list --token-file checkout.token", 10, "token");
        site.sh("mv admin.token lost.token; touch admin.token");
        site.sh(&block("Lost all tokens"));
        site.says("brama list --token-file lost.token", 10, "token");
        site.sh("mv rescue.token admin.token");
        site.until(&format!("{} | grep rescue", block("Who did it").trim()));
    }
}

#[test]
fn a_running_cluster_is_switched_to_tls_and_tokens() {
    let heading = "Switch a running cluster";
    let [certificates, tokens, find_clients, review] = blocks("security.md", heading, "sh");
    let [section] = blocks("security.md", heading, "toml");
    let mut site = Site::init(3);
    ALL.iter().for_each(|id| site.remove_security(*id));
    site.sh("rm *.crt *.key admin.token");
    site.start(&ALL);
    site.spawn("old", "brama events --from oldest");

    site.sh(&certificates);
    for id in ALL {
        site.edit_config(id, |text| {
            text.to_owned() + &section.replace("node1", &format!("node{id}"))
        });
        site.restart(id);
    }
    site.sh(&tokens);
    site.spawn("new", "brama events --from oldest --token-file checkout.token");
    site.sh("brama register during_the_switch");
    site.wait_for_log("old", "during_the_switch");
    let status = site.sh(&find_clients);
    assert!(
        format!("{status:?}").contains("callers without encryption"),
        "{status:?}"
    );

    for id in ALL {
        site.edit_config(id, |text| text.replace("\"migrate\"", "\"required\""));
        site.restart(id);
    }
    assert!(site.sh(&review).out.contains("checkout"));
    site.sh("brama register after_the_switch --token-file checkout.token");
    site.wait_for_log("new", "after_the_switch");
    site.says("env -u BRAMA_TOKEN_FILE brama list", 10, "token");
}

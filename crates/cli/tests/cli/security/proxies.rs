//! Clients behind nginx and HAProxy, with the configurations in docs/operate/security.md.

use std::time::Duration;

use brama_client::{Client, ClientEvent, Policy, Subscription};
use brama_harness::ports::Port;
use brama_harness::size::size;
use brama_harness::{TIMEOUT, within};
use futures::StreamExt as _;

use crate::security::site::{Site, blocks};
use crate::support::eventually;

#[derive(Clone, Copy)]
enum Proxy {
    Nginx,
    Haproxy,
}

/// A cluster behind a proxy.
struct Proxied {
    site: Site,
    port: Port,
}

impl Proxied {
    /// Of the three nodes that the proxy knows, `nodes` exist. `None`: it is not installed.
    fn start(proxy: Proxy, nodes: &[usize]) -> Option<Self> {
        let (mut site, port) = (Site::init(nodes.len()), Port::reserve().unwrap());
        let (config, command) = match proxy {
            Proxy::Nginx => {
                let [block] = blocks("security.md", "nginx", "nginx");
                let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
                    .map(|kind| format!("{kind}_temp_path t;"));
                let main = "daemon off; master_process off; pid nginx.pid; events {}";
                let config = format!("{main} http {{ access_log off; {}\n{block} }}", paths.concat());
                (config, "nginx -p . -e stderr -c proxy.conf")
            }
            Proxy::Haproxy => (
                blocks::<1>("security.md", "HAProxy", "haproxy").concat(),
                "haproxy -db -n 200 -f proxy.conf",
            ),
        };
        if !site.has(command.split(' ').next().unwrap()) {
            return None;
        }
        let [certificates] = blocks("security.md", "Prepare the nodes", "sh");
        let [trust] = blocks("security.md", "Prepare the nodes", "toml");
        site.sh(&certificates);
        for id in nodes {
            site.edit_config(*id, |text| {
                text.to_owned() + &trust.replace("10.0.0.7", "127.0.0.1")
            });
        }
        site.start(nodes);
        site.openssl_leaf("proxy", "ca", "serverAuth", "IP:127.0.0.1");
        site.sh("cat proxy.crt proxy.key > proxy.pem");
        site.write(
            "proxy.conf",
            &site
                .localize(&config)
                .replace("*:443", &port.address().to_string()),
        );
        site.spawn("proxy", command);
        let proxied = Self { site, port };
        proxied.site.until(&proxied.curl("/readyz"));
        Some(proxied)
    }

    fn brama(&self, command: &str) -> String {
        format!("brama {command} --endpoints {}", self.port.address())
    }

    fn curl(&self, path: &str) -> String {
        let options = r#"-sS --fail --cacert ca.crt -H "Authorization: Bearer $(cat admin.token)""#;
        format!("curl {options} 'https://{}{path}'", self.port.address())
    }

    fn client(&self) -> Client {
        let builder = Client::builder()
            .endpoints([self.port.address().to_string()])
            .timeout(TIMEOUT);
        let builder = builder
            .ca_file(self.site.path("ca.crt"))
            .token_file(self.site.path("admin.token"));
        builder.connect_lazy().unwrap()
    }
}

/// Kills each node in turn, so that every stream loses its node.
async fn clients_continue(proxy: Proxy) {
    let Some(mut all) = Proxied::start(proxy, &[1, 2, 3]) else {
        return;
    };
    let client = all.client();
    let mut events = client
        .subscribe(Subscription::new().event("registration"))
        .await
        .unwrap();
    all.site.spawn(
        "events",
        &all.brama("events --from oldest --event registration --json"),
    );
    // As a browser, it connects again with the id of the last event.
    let follow = all.curl("/v1/events?from=oldest&events=registration");
    let last = "$(sed -n 's/^id: //p' sse.log | tail -1)";
    all.site.write(
        "sse.sh",
        &format!("while true; do {follow} -N -H \"Last-Event-ID: {last}\"; sleep 0.1; done"),
    );
    all.site.spawn("sse", "bash sse.sh");
    // The leader is last. Only when both followers have restarted, they can elect another one.
    all.site.allow_elections();
    for (round, killed) in [None, Some(3), Some(2), Some(1)].into_iter().enumerate() {
        if let Some(killed) = killed {
            all.site.end(&format!("node{killed}"), "KILL");
        }
        let name = format!("after{round}");
        all.site
            .sh(&all.brama(&format!("register {name} --if-exists keep")));
        all.site.sh(&all.brama(&format!("success {name}")));
        let circuit = client.circuit(name.as_str());
        circuit.success().await.unwrap();
        assert_eq!(circuit.status().await.unwrap().totals.successes, 2);
        let event = within("an event", events.next()).await.unwrap().unwrap();
        assert!(
            matches!(&event, ClientEvent::Event { .. }) && format!("{event:?}").contains(&name),
            "{event:?}"
        );
        for stream in ["events", "sse"] {
            all.site.wait_for_log(stream, &name);
            let log = all.site.read(&format!("{stream}.log"));
            assert_eq!(log.matches("\"after").count(), round + 1, "{log}");
        }
        if let Some(killed) = killed {
            all.site.start(&[killed]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_continue_behind_nginx_when_nodes_are_killed() {
    clients_continue(Proxy::Nginx).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_continue_behind_haproxy_when_nodes_are_killed() {
    clients_continue(Proxy::Haproxy).await;
}

#[test]
fn haproxy_falls_back_on_a_node_without_a_quorum() {
    let Some(mut all) = Proxied::start(Proxy::Haproxy, &[1, 2, 3]) else {
        return;
    };
    all.site.sh("brama register a && brama mode a forced_open");
    all.site
        .sh(&format!("brama status a --endpoints {}", all.site.address(3)));
    for node in ["node1", "node2"] {
        all.site.end(node, "KILL");
    }
    all.site
        .until("grep -E \"backend '?nodes'? has no server available\" proxy.log");
    all.site.until(&format!(
        "{} | grep -i forced_open",
        all.curl("/v1/circuits/a?consistency=local")
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_page_of_a_proxy_is_an_unreachable_node() {
    for proxy in [Proxy::Nginx, Proxy::Haproxy] {
        let Some(mut all) = Proxied::start(proxy, &[1]) else {
            continue;
        };
        let client = all.client();
        client.circuit("a").register(Policy::default()).await.unwrap();
        // The node moves to a port that the proxy does not know.
        let (old, new) = (all.site.address(1), all.site.address(4));
        all.site.edit_config(1, |text| text.replacen(&old, &new, 1));
        all.site.restart(1);
        if let Proxy::Haproxy = proxy {
            // While one node counts as up, it retries that one for seconds, and sends no page.
            all.site.until(
                "grep -E 'is UP|without_quorum.* no server available' proxy.log | tail -1 | grep 'no server'",
            );
        }
        all.site
            .until(&format!("{} && exit 1; [ $? = 22 ]", all.curl("/livez")));
        for command in ["available a", "failure a", "events --from oldest --count 1"] {
            all.site.sh(&format!("{},{new}", all.brama(command)));
        }
        // On a busy machine, the timeout can expire before the first page arrives.
        eventually(|| {
            let failure = all.site.try_sh(&all.brama("failure a --timeout 2s")).expect(6);
            failure.err.contains("a proxy answered 50").then_some(())
        });
        assert_eq!(
            all.site
                .sh(&format!("brama status a --json --endpoints {new}"))
                .out
                .matches("\"failure_count\":1")
                .count(),
            1
        );
        // The client would avoid another kind of server for a long time.
        let error = client
            .with_timeout(Duration::from_secs(1))
            .config()
            .await
            .unwrap_err()
            .to_string();
        assert!(!error.contains("not the client port"), "{error}");
    }
}

#[test]
fn http_clients_keep_their_connections_between_reports() {
    let mut proxies: Vec<_> = [Proxy::Nginx, Proxy::Haproxy]
        .into_iter()
        .filter_map(|proxy| Proxied::start(proxy, &[1]))
        .collect();
    let mut expected = Vec::new();
    for (index, all) in proxies.iter_mut().enumerate() {
        all.site.sh("brama register a");
        // In seconds. The last is longer than the 10 s that a node waits for a first request.
        let pauses = size(&[4, 12][..], &[5, 10, 30]);
        for pause in pauses {
            let reports = pauses[pauses.len() - 1] / pause + 1;
            let curl = all.curl(&format!("/v1/circuits/a/success#[1-{reports}]"));
            let options = r"--http1.1 --json {} -o /dev/null -w '%{http_code}:%{num_connects} '";
            let proxied = format!("{curl} {options} --rate {}/m", 60 / pause);
            let direct = proxied.replace(&all.port.address().to_string(), "brama.internal")
                + " --connect-to ::127.0.0.1:7401 -H 'Host: localhost'";
            for (way, command) in [("proxied", proxied), ("direct", direct)] {
                all.site.spawn(&format!("{way}{pause}"), &command);
                expected.push((
                    index,
                    format!("{way}{pause}"),
                    format!("200:1 {}", "200:0 ".repeat(reports - 1)),
                ));
            }
        }
    }
    for (index, name, output) in expected {
        assert_eq!(proxies[index].site.output_of(&name), output, "{name}");
    }
}

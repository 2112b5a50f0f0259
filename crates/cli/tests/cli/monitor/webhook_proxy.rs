//! Webhooks with `https` behind a proxy, all on loopback.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use brama_harness::certificates::Certificates;
use brama_harness::processes::{Cluster, Node};
use brama_tls::{CertificateFiles, NodeTls};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::monitor::receiver::{Receiver, status};
use crate::support::{eventually, one_node, run, try_run};

/// Records the head of a `CONNECT`. It refuses the port 1. For any other, it ends TLS itself and
/// forwards to the receiver.
async fn tunnel(
    mut client: TcpStream,
    tls: &NodeTls,
    receiver: SocketAddr,
    heads: &Mutex<String>,
) -> std::io::Result<()> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(client.read_u8().await?.into());
    }
    heads.lock().unwrap().push_str(&head);
    if head.starts_with("CONNECT localhost:1 ") {
        return client
            .write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n")
            .await;
    }
    client
        .write_all(b"HTTP/1.1 200 Connection established\r\n\r\n")
        .await?;
    let mut stream = tls.accept_client(client).await?.stream;
    copy_bidirectional(&mut stream, &mut TcpStream::connect(receiver).await?)
        .await
        .map(drop)
}

#[test]
fn https_goes_through_the_proxy_and_trusts_a_new_ca_after_sighup() {
    let folder = tempfile::tempdir().unwrap();
    let [ours, other] = ["ours", "other"].map(|name| Certificates::new(folder.path().join(name)));
    ours.issue_node(1);
    let files = CertificateFiles {
        ca: ours.path("ca.crt"),
        certificate: ours.path("node1.crt"),
        key: ours.path("node1.key"),
        public: None,
    };
    let tls = NodeTls::load(&files, "brama", 1, false).unwrap();
    let receiver = Receiver::start(status("200 OK"));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let proxy = listener.local_addr().unwrap();
    let (heads, address) = (Arc::new(Mutex::new(String::new())), receiver.address);
    let recorded = heads.clone();
    runtime.spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            // The node breaks off a handshake that it does not trust.
            let _ = tunnel(client, &tls, address, &recorded).await;
        }
    });

    let file = format!("log.level = \"debug\"\nwebhooks.https_proxy = \"http://ann:hunter%32@{proxy}\"\n");
    let cluster = Cluster::prepare(&one_node(&file));
    let trusted = other.path("ca.crt");
    let node = Node::new(env!("CARGO_BIN_EXE_brama").into(), cluster.node(0).spec.clone())
        .with_env(vec![("SSL_CERT_FILE".into(), trusted.display().to_string())]);
    node.start().unwrap();
    let nodes = cluster.endpoints();
    eventually(|| (try_run(&nodes, &["webhook", "list"]).code == 0).then_some(()));
    let authority = format!("localhost:{}", address.port());
    let test = |name: &str, url: &str| {
        run(&nodes, &["webhook", "add", name, url]);
        try_run(&nodes, &["webhook", "test", name])
    };
    test("plain", &receiver.url()).expect(0);
    assert_eq!(*heads.lock().unwrap(), "");
    let refused = test("refused", "https://localhost:1/private-path").expect(1).err;
    assert!(refused.contains("proxy") && refused.contains("403"), "{refused}");
    let untrusted = test("secure", &format!("https://{authority}/private-path"))
        .expect(1)
        .err;
    assert!(untrusted.contains("not trusted"), "{untrusted}");

    std::fs::copy(ours.path("ca.crt"), trusted).unwrap();
    kill(Pid::from_raw(node.pid().unwrap().cast_signed()), Signal::SIGHUP).unwrap();
    eventually(|| (try_run(&nodes, &["webhook", "test", "secure"]).code == 0).then_some(()));
    assert_eq!(receiver.received().last().unwrap().headers["host"], authority);
    let heads = heads.lock().unwrap().clone();
    assert!(heads.contains(&format!("CONNECT {authority} HTTP/1.1")) && !heads.contains("private-path"));
    assert!(
        heads.contains("Proxy-Authorization: Basic YW5uOmh1bnRlcjI="),
        "{heads}"
    );

    let config = node.config_path();
    let config = ["config", "show", "--config", config.to_str().unwrap()];
    let shown = run(&nodes, &config).out;
    assert!(shown.contains(&format!("http://***@{proxy}")), "{shown}");
    let misspelt = std::fs::read_to_string(config[3])
        .unwrap()
        .replace("https_proxy", "http_proxy");
    std::fs::write(config[3], misspelt).unwrap();
    let error = try_run(&nodes, &config).expect(2).err;
    assert!(error.contains("http_proxy"), "{error}");
    for text in [shown, error, std::fs::read_to_string(node.log_path()).unwrap()] {
        assert!(
            !text.contains("hunter") && !text.contains("YW5uOmh1bnRlcjI"),
            "{text}"
        );
    }
}

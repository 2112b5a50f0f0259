//! Connections between nodes and clients with certificates of several clusters.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use hyper_util::client::legacy::connect::HttpConnector;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tower_service::Service as _;

use crate::issue::{self, Issued};
use crate::{CertificateFiles, ClientFiles, ClientTls, ConnectError, Identity, NodeTls, Stream, TlsError};

struct Files {
    folder: tempfile::TempDir,
    ca: Issued,
}

impl Files {
    fn new() -> Self {
        let files = Self {
            folder: tempfile::tempdir().unwrap(),
            ca: issue::ca(10).unwrap(),
        };
        files.write("ca.crt", &files.ca.certificate);
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    /// Writes `<name>.crt` and `<name>.key`.
    fn issue(&self, name: &str, identity: &Identity, hosts: &[&str], days: u32) -> CertificateFiles {
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        let issued = issue::certificate(&self.ca.key, identity, &hosts, days).unwrap();
        self.write(&format!("{name}.crt"), &issued.certificate);
        self.write(&format!("{name}.key"), &issued.key);
        CertificateFiles {
            ca: self.path("ca.crt"),
            certificate: self.path(&format!("{name}.crt")),
            key: self.path(&format!("{name}.key")),
            public: None,
        }
    }

    fn node(&self, cluster: &str, id: u64, allows_plain: bool) -> NodeTls {
        let files = self.issue(&format!("{cluster}{id}"), &Identity::node(cluster, id), &[], 5);
        NodeTls::load(&files, cluster, id, allows_plain).unwrap()
    }
}

/// Accepts connections for ever, and answers each byte with the next one.
async fn listen(node: NodeTls) -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let node = node.clone();
            tokio::spawn(async move {
                let Ok(mut accepted) = node.accept_node(stream).await else {
                    return;
                };
                while let Ok(byte) = accepted.stream.read_u8().await {
                    accepted.stream.write_u8(byte + 1).await.unwrap();
                    accepted.stream.flush().await.unwrap();
                }
            });
        }
    });
    port
}

async fn connect(node: &NodeTls, id: Option<u64>, port: u16) -> Result<Stream, ConnectError> {
    let uri = format!("http://127.0.0.1:{port}").parse().unwrap();
    let mut connector = node.connector(HttpConnector::new(), id);
    Ok(connector.call(uri).await?.into_inner())
}

async fn exchange(stream: &mut Stream) -> std::io::Result<u8> {
    stream.write_u8(7).await?;
    stream.flush().await?;
    stream.read_u8().await
}

#[tokio::test]
async fn nodes_check_cluster_and_id_of_each_other() {
    let files = Files::new();
    let port = listen(files.node("prod", 2, false)).await;
    let first = files.node("prod", 1, false);
    for id in [Some(2), None] {
        let mut stream = connect(&first, id, port).await.unwrap();
        assert_eq!(exchange(&mut stream).await.unwrap(), 8);
    }
    let problem = async |node: &NodeTls, id| connect(node, id, port).await.unwrap_err().to_string();
    assert_eq!(
        problem(&first, Some(3)).await,
        r#"the certificate belongs to node 2 of cluster "prod", and not to node 3 of cluster "prod""#
    );
    assert_eq!(
        problem(&files.node("test", 1, false), None).await,
        r#"the certificate belongs to node 2 of cluster "prod", and not to a node of cluster "test""#
    );
    // A certificate of another CA is refused in the handshake.
    let foreign = Files::new().node("prod", 1, false);
    assert!(matches!(
        connect(&foreign, Some(2), port).await,
        Err(ConnectError::Handshake(_))
    ));
}

#[tokio::test]
async fn a_node_that_allows_plain_connections_finds_out_what_others_speak() {
    let files = Files::new();
    let (old, new) = (files.node("prod", 1, true), files.node("prod", 2, false));
    let (old_port, new_port) = (listen(old.clone()).await, listen(new.clone()).await);
    let mut plain = TcpStream::connect((Ipv4Addr::LOCALHOST, old_port)).await.unwrap();
    plain.write_u8(1).await.unwrap();
    assert_eq!(plain.read_u8().await.unwrap(), 2);
    assert_eq!(old.plain_connections(), 1);

    let mut refused = TcpStream::connect((Ipv4Addr::LOCALHOST, new_port)).await.unwrap();
    refused.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    refused.read_to_string(&mut answer).await.unwrap();
    assert!(answer.ends_with("use https:// and TLS"), "{answer}");

    // A server without TLS closes the connection.
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            if stream.read_u8().await.unwrap() == 7 {
                stream.write_u8(8).await.unwrap();
            }
        }
    });
    let mut stream = connect(&old, Some(3), port).await.unwrap();
    assert!(matches!(stream, crate::Plain(_)));
    assert_eq!(exchange(&mut stream).await.unwrap(), 8);
    assert!(matches!(
        connect(&new, Some(3), port).await,
        Err(ConnectError::Plain)
    ));
    assert!(matches!(
        connect(&old, Some(2), new_port).await,
        Ok(crate::Tls(_))
    ));
}

#[tokio::test]
async fn new_connections_use_new_files_and_open_ones_continue() {
    let files = Files::new();
    let server = files.node("prod", 2, false);
    let port = listen(server.clone()).await;
    let client = files.node("prod", 1, false);
    let mut open = connect(&client, Some(2), port).await.unwrap();
    assert!(!server.reload().unwrap(), "nothing has changed");

    // While the CA is replaced, both are trusted.
    let next = Files::new();
    files.write(
        "ca.crt",
        &format!("{}{}", files.ca.certificate, next.ca.certificate),
    );
    assert!(server.reload().unwrap());
    let mut new_client = connect(&next.node("prod", 1, false), Some(2), port).await;
    assert!(new_client.is_err(), "the new node does not trust the old CA");
    next.write(
        "ca.crt",
        &format!("{}{}", files.ca.certificate, next.ca.certificate),
    );
    new_client = connect(&next.node("prod", 1, false), Some(2), port).await;
    assert_eq!(exchange(&mut new_client.unwrap()).await.unwrap(), 8);
    assert_eq!(exchange(&mut open).await.unwrap(), 8);

    // What cannot be used changes nothing.
    files.write("prod2.crt", "");
    let error = server.reload().unwrap_err();
    assert!(matches!(error, TlsError::Missing { .. }), "{error}");
    assert!(connect(&client, Some(2), port).await.is_ok());
}

#[test]
fn files_that_cannot_be_used_are_refused_with_their_path() {
    let files = Files::new();
    let good = files.issue("node", &Identity::node("prod", 1), &[], 5);
    let problem = |files: &CertificateFiles| match NodeTls::load(files, "prod", 1, false) {
        Ok(_) => panic!("{files:?} can be used"),
        Err(error) => {
            let text = error.to_string();
            assert!(text.starts_with(&error.path().display().to_string()), "{text}");
            text
        }
    };
    files.write("empty", "");
    let with = |change: &dyn Fn(&mut CertificateFiles)| {
        let mut changed = good.clone();
        change(&mut changed);
        problem(&changed)
    };
    let empty = files.path("empty");
    assert!(with(&|files| files.ca = empty.clone()).ends_with("has no certificate in PEM format"));
    assert!(with(&|files| files.certificate = empty.clone()).contains("has no certificate"));
    assert!(with(&|files| files.key = empty.clone()).contains("has no private key"));
    assert!(with(&|files| files.key = files.ca.with_file_name("absent")).contains("cannot be read"));
    let other = files.issue("other", &Identity::node("prod", 2), &[], 5);
    let text = with(&|files| files.certificate = other.certificate.clone());
    assert!(
        text.contains(r#"it belongs to node 2 of cluster "prod", and this is node 1"#),
        "{text}"
    );
    with(&|files| files.key = other.key.clone());
    let foreign = Files::new();
    let text = with(&|files| files.ca = foreign.path("ca.crt"));
    assert!(text.contains("do not accept it"), "{text}");
    let client = Identity::client("prod", "deploy").unwrap();
    problem(&files.issue("client", &client, &[], 5));
}

#[test]
fn a_node_knows_when_its_certificate_expires() {
    let files = Files::new();
    let issued = files.issue("node", &Identity::node("prod", 1), &[], 5);
    let valid_until = NodeTls::load(&issued, "prod", 1, false).unwrap().valid_until();
    let days = valid_until
        .duration_since(SystemTime::now())
        .unwrap()
        .as_secs_f64()
        / 86400.0;
    assert!((days - 5.0).abs() < 0.01, "{days}");
}

#[tokio::test]
async fn clients_accept_nodes_at_any_address_and_other_servers_by_their_name() {
    let files = Files::new();
    let connect = async |files: &Files, port: u16, host: &str| {
        let files = ClientFiles {
            ca: files.path("ca.crt"),
            certificate: None,
        };
        let tls = ClientTls::load(files).unwrap();
        let uri = format!("http://{host}:{port}").parse().unwrap();
        let connected = tls.connector().call(uri).await;
        connected.map(|_| ())
    };
    let serve = async |identity: &Identity, hosts: &[&str]| {
        let issued = files.issue("server", identity, hosts, 5);
        let read = |path: &Path| crate::files::PemFile::read(path).unwrap();
        let config = rustls::ServerConfig::builder_with_provider(crate::files::provider());
        let config = config.with_safe_default_protocol_versions().unwrap();
        let config = config.with_no_client_auth().with_single_cert(
            read(&issued.certificate).certificates().unwrap(),
            read(&issued.key).key().unwrap(),
        );
        let acceptor = tokio_rustls::TlsAcceptor::from(std::sync::Arc::new(config.unwrap()));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                if let Ok(mut stream) = acceptor.accept(stream).await {
                    let _ = tokio::time::timeout(Duration::from_secs(1), stream.read_u8()).await;
                }
            }
        });
        port
    };
    let node = serve(&Identity::node("prod", 1), &[]).await;
    connect(&files, node, "127.0.0.1").await.unwrap();
    connect(&files, node, "localhost").await.unwrap();
    assert!(matches!(
        connect(&Files::new(), node, "127.0.0.1").await,
        Err(ConnectError::Handshake(_))
    ));
    // The certificate of a client must not make it a server, whatever it names.
    let client = Identity::client("prod", "deploy").unwrap();
    let impostor = serve(&client, &[]).await;
    assert!(connect(&files, impostor, "127.0.0.1").await.is_err());
}

#[test]
fn pem_files_are_read_as_windows_saves_and_joins_them() {
    let files = Files::new();
    let path = files
        .issue("node", &Identity::node("prod", 1), &[], 5)
        .certificate;
    let plain = std::fs::read_to_string(&path).unwrap();
    let read = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        let certificates = crate::files::PemFile::read(&path).and_then(|file| file.certificates());
        certificates.map_err(|error| error.to_string())
    };
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let expected = read(plain.repeat(2).as_bytes()).unwrap();
    let windows = format!("\u{feff}{}", plain.replace('\n', "\r\n")).repeat(2);
    let with_latin_1 = [b"friendlyName: caf\xe9\n", plain.repeat(2).as_bytes()].concat();
    for bytes in [utf16(&windows), windows.into_bytes(), with_latin_1] {
        assert_eq!(read(&bytes).as_ref(), Ok(&expected));
    }
    let error = read(&utf16(&plain)).unwrap_err();
    assert!(error.contains("UTF-16 without a byte order mark"), "{error}");
    let error = read(&expected[0]).unwrap_err();
    assert!(error.ends_with("has no certificate in PEM format"), "{error}");
}

#[test]
fn identities_are_read_as_they_are_written() {
    for uri in ["brama://prod/node/1", "brama://a.b-c_d/client/deploy-1"] {
        assert_eq!(uri.parse::<Identity>().unwrap().to_string(), uri);
    }
    for uri in [
        "",
        "https://prod/node/1",
        "brama://prod/node/x",
        "brama://prod/node/-1",
        "brama://prod/node/1/2",
        "brama://prod/client/",
        "brama://prod/client/a b",
        "brama:///node/1",
        "brama://prod/other/1",
    ] {
        assert!(uri.parse::<Identity>().is_err(), "{uri}");
    }
}

/// A client as other programs have it: it resumes sessions, and does not name its CAs.
fn usual_client(files: &CertificateFiles, protocols: &[&str]) -> TlsConnector {
    let read = |path: &Path| crate::files::PemFile::read(path).unwrap();
    let mut config = rustls::ClientConfig::builder_with_provider(crate::files::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(read(&files.ca).roots().unwrap())
        .with_client_auth_cert(
            read(&files.certificate).certificates().unwrap(),
            read(&files.key).key().unwrap(),
        )
        .unwrap();
    config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
    std::sync::Arc::new(config).into()
}

/// Connects to the port for clients, and reads all that the node sends after the handshake.
async fn handshake(node: &NodeTls, client: &TlsConnector, host: &'static str) -> rustls::ClientConnection {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let accepting = node.accept_client(listener.accept().await.unwrap().0);
    let (accepted, connected) = tokio::join!(accepting, client.connect(host.try_into().unwrap(), stream));
    let mut connected = connected.unwrap();
    accepted.unwrap().stream.shutdown().await.unwrap();
    connected.read_to_end(&mut Vec::new()).await.unwrap();
    connected.into_inner().1
}

#[tokio::test]
async fn every_connection_shows_its_certificate_again() {
    let files = Files::new();
    let own = files.issue("node", &Identity::node("prod", 1), &["db1.test"], 5);
    let (node, client) = (
        NodeTls::load(&own, "prod", 1, false).unwrap(),
        usual_client(&own, &[]),
    );
    for _ in 0..2 {
        let kind = handshake(&node, &client, "db1.test").await.handshake_kind();
        assert_eq!(kind, Some(rustls::HandshakeKind::Full));
    }
}

#[tokio::test]
async fn other_programs_get_the_public_certificate_for_its_names() {
    let files = Files::new();
    let mut own = files.issue(
        "node",
        &Identity::node("prod", 1),
        &["db1.test", "a.example.test"],
        5,
    );
    let public = files.issue("web", &Identity::node("public", 1), &["*.example.test"], 5);
    own.public = Some((public.certificate, public.key));
    let node = NodeTls::load(&own, "prod", 1, false).unwrap();
    for (protocols, host, expected) in [
        (&["h2", "http/1.1"][..], "a.example.test", "public"),
        (&["h2", "http/1.1"], "db1.test", "prod"),
        (&["h2"], "a.example.test", "public"),
    ] {
        let connection = handshake(&node, &usual_client(&own, protocols), host).await;
        let shown = Identity::of(&connection.peer_certificates().unwrap()[0]).unwrap();
        assert_eq!(shown.cluster, expected, "{protocols:?} {host}");
    }
}

#[tokio::test]
async fn a_plain_client_of_http_2_is_refused_after_its_request_and_without_a_reset() {
    use crate::refusal::{HTTP_2_PREFACE, SETTINGS};
    let port = listen(Files::new().node("prod", 1, false)).await;
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
    stream
        .write_all(&[HTTP_2_PREFACE, SETTINGS].concat())
        .await
        .unwrap();
    let mut received = Vec::new();
    stream.read_buf(&mut received).await.unwrap();
    assert_eq!(received, SETTINGS);
    stream.write_all(b"\0\0\0\x01\x04\0\0\0\x01").await.unwrap();
    stream.write_all(&[0; 100_000]).await.unwrap();
    stream.read_to_end(&mut received).await.unwrap();
    assert!(received.ends_with(b"only encrypted connections"));
}

//! Self-signed certificates, client certificates, and the errors of a forward proxy.

use std::path::Path;
use std::sync::Arc;

use brama_proxy::{Environment, ProxyVariables};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, date_time_ymd};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::BufReader;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::support::{ANY_PORT, GET, Peer, Test, header, standalone};

struct Own(rcgen::Certificate, KeyPair);

/// As from `openssl req -x509`, which marks it as a CA. It ends in the year `until`.
fn self_signed(subject: &str, names: &[&str], until: i32) -> Own {
    let names: Vec<_> = names.iter().map(|name| (*name).to_owned()).collect();
    let (mut fields, key) = (
        CertificateParams::new(names).unwrap(),
        KeyPair::generate().unwrap(),
    );
    fields.distinguished_name.push(DnType::CommonName, subject);
    (fields.is_ca, fields.not_after) = (
        IsCa::Ca(BasicConstraints::Unconstrained),
        date_time_ymd(until, 1, 1),
    );
    Own(fields.self_signed(&key).unwrap(), key)
}

async fn start(ca: &Path, own: Option<&Path>) -> Test {
    Test::with(standalone(), |settings| {
        let url = settings
            .upstream
            .to_string()
            .replace("http://127.0.0.1", "https://localhost");
        (settings.upstream, settings.upstream_ca) = (url.parse().unwrap(), Some(ca.into()));
        settings.client_certificate = own.map(|own| (own.into(), own.into()));
    })
    .await
}

/// Makes a call to an upstream with this certificate, which asks for one of `clients`. Returns the
/// certificate that it has got, or the proxy's error.
async fn call(test: &Test, own: &Own, clients: &[&CertificateDer<'_>]) -> Result<Vec<u8>, String> {
    let builder = ServerConfig::builder_with_provider(brama_tls::provider());
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(clients.iter().copied().cloned());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), brama_tls::provider()).build();
    let config = (builder.with_safe_default_protocol_versions().unwrap())
        .with_client_cert_verifier(verifier.unwrap_or_else(|_| WebPkiClientVerifier::no_client_auth()))
        .with_single_cert(
            vec![own.0.der().clone()],
            PrivateKeyDer::Pkcs8(own.1.serialize_der().into()),
        );
    let mut caller = test.call(GET).await;
    let accept = TlsAcceptor::from(Arc::new(config.unwrap())).accept(test.accept().await.0.into_inner());
    let stream = match accept.into_fallible().await {
        Ok(stream) => stream,
        Err((_, _open)) => return Err(caller.message().await),
    };
    let presented = stream
        .get_ref()
        .1
        .peer_certificates()
        .map(|chain| chain[0].to_vec());
    let mut upstream = Peer(BufReader::new(stream));
    upstream.head().await;
    upstream
        .send("HTTP/1.1 200 OK\nContent-Length: 2\nConnection: close\n\nok")
        .await;
    assert!(caller.message().await.ends_with("ok"));
    Ok(presented.unwrap_or_default())
}

#[tokio::test(start_paused = true)]
async fn a_self_signed_certificate_must_be_listed_valid_and_for_the_host() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (own, is_listed, error) in [
        (self_signed("LocalHost", &[], 3000), true, None),
        (self_signed("bank", &["localhost"], 3000), true, None),
        (self_signed("localhost", &[], 3000), false, Some("UnknownIssuer")),
        (self_signed("localhost", &[], 2001), true, Some("expired")),
        (self_signed("bank", &[], 3000), true, Some("not valid for")),
        (
            self_signed("localhost", &["bank.example"], 3000),
            true,
            Some("not valid for"),
        ),
    ] {
        let twin = self_signed("localhost", &[], 3000);
        std::fs::write(&file, if is_listed { own.0.pem() } else { twin.0.pem() }).unwrap();
        match (call(&start(file.path(), None).await, &own, &[]).await, error) {
            (Ok(_), None) => {}
            (Err(response), Some(error)) if response.contains(error) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_connection_has_the_newest_certificates_that_can_be_used() {
    let [ca, own] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
    let [old, new] = [(); 2].map(|()| self_signed("localhost", &[], 3000));
    let [first, second] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap());
    let clients = [first.cert.der(), second.cert.der()];
    std::fs::write(&ca, old.0.pem()).unwrap();
    let refusal = call(&start(ca.path(), None).await, &old, &clients)
        .await
        .unwrap_err();
    assert!(
        refusal.contains(" 502 ") && refusal.to_lowercase().contains("certificate"),
        "{refusal}"
    );

    std::fs::write(&own, first.cert.pem() + &first.signing_key.serialize_pem()).unwrap();
    let test = start(ca.path(), Some(own.path())).await;
    assert_eq!(call(&test, &old, &clients[..1]).await, Ok(clients[0].to_vec()));
    std::fs::write(&own, second.cert.pem() + &first.signing_key.serialize_pem()).unwrap();
    assert_eq!(call(&test, &old, &clients[..1]).await, Ok(clients[0].to_vec()));
    std::fs::write(&own, second.cert.pem() + &second.signing_key.serialize_pem()).unwrap();
    std::fs::write(&ca, new.0.pem()).unwrap();
    assert_eq!(call(&test, &new, &clients[1..]).await, Ok(clients[1].to_vec()));
    assert!(call(&test, &old, &clients[1..]).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_forward_proxy_gets_the_name_and_its_refusal_names_it_without_its_password() {
    let (ca, listener) = (
        tempfile::NamedTempFile::new().unwrap(),
        TcpListener::bind(ANY_PORT).await.unwrap(),
    );
    std::fs::write(&ca, self_signed("bank.invalid", &[], 3000).0.pem()).unwrap();
    let environment = Environment {
        variables: ProxyVariables {
            https_proxy: format!("http://ann:secret@{}", listener.local_addr().unwrap()),
            no_proxy: String::new(),
        },
        ..Environment::default()
    };
    let test = Test::inside(environment, listener, standalone(), |it| {
        (it.upstream, it.upstream_ca) = ("https://bank.invalid".parse().unwrap(), Some(ca.path().into()));
    })
    .await;
    let (mut caller, mut forward_proxy) = (test.call(GET).await, test.accept().await);
    let head = forward_proxy.head().await;
    assert!(head.starts_with("CONNECT bank.invalid:443 HTTP/1.1\n"), "{head}");
    assert_eq!(
        header(&head, "proxy-authorization"),
        Some("Basic YW5uOnNlY3JldA==")
    );
    forward_proxy.send("HTTP/1.1 407 Who\n\n").await;
    let response = caller.message().await;
    let cause = format!(
        "the forward proxy {}: it answered with the status 407",
        test.host()
    );
    assert!(
        response.contains(&cause) && !response.contains("secret"),
        "{response}"
    );
    test.await_outcomes([0, 1, 0]).await;
}

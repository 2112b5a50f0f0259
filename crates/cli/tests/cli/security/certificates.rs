//! Certificates and files that do not work are named, with the cause.

use std::time::{Duration, SystemTime};

use brama_client::Client;

use crate::security::site::Site;
use crate::support::eventually;

const CHECK: &str = "brama config check --config node1.toml";
const STATUS: &str = "brama cluster status --endpoints 127.0.0.1:7401";

#[test]
fn a_certificate_that_other_nodes_refuse_is_not_taken() {
    let mut site = Site::init(1);
    site.start(&[1]);
    site.openssl_leaf("node1", "ca", "serverAuth", "URI:brama://brama/node/1");
    site.says(CHECK, 2, "clientAuth");
    site.hang_up(1);
    site.wait_for_log("node1", "clientAuth");
    site.says(STATUS, 0, "the old certificates stay in use");
    // Only the old one names the host.
    site.sh("curl --fail --cacert ca.crt https://127.0.0.1:7401/livez");

    site.restart(1);
    assert!(site.read("node1.log").contains("clientAuth"));
    site.says(STATUS, 0, "other nodes refuse it");
    site.change_files(&[1], "brama cert node 1 --replace");
    assert_eq!(site.sh(STATUS).err, "");
}

#[test]
fn the_end_of_the_ca_is_seen() {
    let mut site = Site::init(1);
    site.start(&[1]);
    // A CA that has signed nothing of this node does not count.
    site.change_files(
        &[1],
        "brama cert ca --days 2 --out short; cat short/ca.crt >> ca.crt",
    );
    assert_eq!(site.sh(CHECK).err, "");
    site.change_files(&[1], "brama cert node 1 --ca-key short/ca.key --replace");
    let warning = "the certificate of the CA expires in 1 days";
    site.wait_for_log("node1", warning);
    site.says(CHECK, 0, warning);
    site.says(STATUS, 0, warning);
    let metric = site.sh(
        r#"curl --cacert ca.crt -H "Authorization: Bearer $(cat admin.token)" \
        https://127.0.0.1:7401/metrics | sed -n 's/^brama_certificate_expiry_time_seconds //p'"#,
    );
    let end = SystemTime::UNIX_EPOCH + Duration::from_secs_f64(metric.out.trim().parse().unwrap());
    assert_eq!(
        end.duration_since(SystemTime::now()).unwrap().as_secs() / 3600,
        47
    );

    site.says(
        "brama cert ca --days 0 --replace; brama cert node 1 --replace",
        0,
        "the CA has expired",
    );
    site.says(CHECK, 2, "the certificate of the CA has expired");
}

#[test]
fn a_refused_client_certificate_is_named_on_both_sides() {
    let mut site = Site::init(1);
    site.start(&[1]);
    site.sh("brama token create job --role observe --certificate; brama cert client job");
    let as_job = |command| format!("env -u BRAMA_TOKEN_FILE brama {command} --cert job.crt --key job.key");
    site.sh(&as_job("list"));
    site.sh("brama cert client job --days 0 --replace");
    site.until(&format!("! {}", as_job("list")));
    for command in ["list", "success x", "events", "cluster status"].repeat(3) {
        site.says(&as_job(command), 10, "job.crt: it has expired");
    }
    site.wait_for_log("node1", "refused the certificate of a client: it has expired");

    site.sh("brama cert ca --out other; brama cert client job --ca-key other/ca.key --replace");
    site.says(&as_job("list"), 10, "job.crt: no trusted CA");
    // The client tries until its timeout, which a busy machine can reach before the first refusal.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    eventually(|| {
        let client = Client::builder()
            .endpoints([site.address(1)])
            .timeout(Duration::from_secs(1))
            .ca_file(site.path("ca.crt"))
            .certificate_files(site.path("job.crt"), site.path("job.key"));
        let error = runtime.block_on(client.connect()).unwrap_err().to_string();
        println!("{error}");
        error.contains("job.crt: no trusted CA").then_some(())
    });
}

#[test]
fn cert_signs_with_cas_of_other_tools() {
    let site = Site::empty();
    for key in [
        "genrsa -out corp.key 2048",
        "ecparam -genkey -name prime256v1 -out corp.key",
        "ecparam -genkey -name secp384r1 -out corp.key",
        "genpkey -algorithm ed25519 -out corp.key",
    ] {
        site.sh(&format!(
            "openssl {key}
            openssl req -x509 -key corp.key -utf8 -subj /C=PL/OU=a/OU=b+L=Łódź/CN=Corp -out corp.crt
            brama cert node 1 --ca-key corp.key --replace
            openssl verify -CAfile corp.crt -purpose sslclient node1.crt"
        ));
    }
    site.says("brama cert node 2 --ca-key node1.key", 2, "is no CA");
    site.says("rm corp.crt; brama cert node 2 --ca-key corp.key", 2, "--ca-cert");
}

#[test]
fn cert_keeps_names_and_says_what_will_not_work() {
    let site = Site::empty();
    site.sh("brama cert ca; brama cert node 1 --cluster prod --host a.internal,10.0.0.1,fd00::1");
    let names = || {
        site.sh("openssl x509 -in node1.crt -noout -ext subjectAltName")
            .out
    };
    let before = names();
    assert_eq!(site.sh("brama cert node 1 --replace").err, "");
    assert_eq!(names(), before);
    site.says("brama cert node 1 --replace --host b.internal", 0, "a.internal");
    site.says("brama cert node 2", 0, "names no host");
    site.says("brama cert node 3 --days 4000000", 2, "too many");
    site.says("brama cert node 3 --days 9000", 0, "825");
    // The key of Brama's own CA is enough.
    site.sh("mv ca.crt away; brama cert node 4; openssl verify -CAfile away node4.crt");
    site.says(
        "brama cert ca --out new; cp new/ca.crt .; brama cert node 5",
        2,
        "does not belong",
    );
}

#[test]
fn problems_with_local_files_are_named_before_connecting() {
    let mut site = Site::init(1);
    site.sh(r"touch empty; printf 'b\0r\0' > wide");
    for command in ["list", "success x", "events", "cluster status", "top --once"] {
        for (options, text) in [
            ("--token-file missing", "the token file missing"),
            ("--token-file wide", "UTF-16 without a byte order mark"),
            ("--ca empty", "empty has no certificate"),
            ("--cert node1.crt --key ca.key", "not the key of node1.crt"),
        ] {
            site.says(&format!("brama {command} {options}"), 2, text);
        }
    }
    for name in ["admin.token", "ca.crt", "node1.crt", "node1.key"] {
        site.write(
            name,
            &format!("\u{feff}{}", site.read(name).replace('\n', "\r\n")),
        );
    }
    site.start(&[1]);
    site.says("BRAMA_TOKEN=other brama token list", 0, "BRAMA_TOKEN is ignored");
    // As PowerShell's `>` writes them.
    for name in ["admin.token", "ca.crt"] {
        let wide: Vec<_> = site
            .read(name)
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        std::fs::write(site.path(name), wide).unwrap();
    }
    site.sh("brama token list");
}

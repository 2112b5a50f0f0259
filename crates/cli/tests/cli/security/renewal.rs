//! Certificates as cert-manager issues and renews them.

use crate::security::site::Site;
use crate::support::eventually;

const STATUS: &str = "brama cluster status --endpoints 127.0.0.1:7401";
const REFUSED: &str = "refuse the previous certificate";

#[test]
fn short_certificates_with_traditional_keys_work_and_warn_in_their_last_quarter() {
    let mut site = Site::init(1);
    if !site.has("openssl") || !site.has("curl") {
        return;
    }
    site.start(&[1]);
    site.sh("brama token create job --role observe --certificate");
    for (key, label) in [
        ("genrsa -traditional 2048", "RSA"),
        ("ecparam -genkey -name prime256v1", "EC"),
    ] {
        let issue = |name: &str, owner: &str| {
            format!(
                "openssl {key} > {name}.key; grep 'BEGIN {label} PRIVATE KEY' {name}.key
                openssl req -x509 -config /dev/null -CA ca.crt -CAkey ca.key -key {name}.key -subj / -days 1 \
                -addext subjectAltName=critical,URI:brama://brama/{owner},IP:127.0.0.1 \
                -addext extendedKeyUsage=serverAuth,clientAuth -out {name}.crt"
            )
        };
        site.change_files(&[1], &issue("node1", "node/1"));
        site.sh(&issue("job", "client/job"));
        site.sh("env -u BRAMA_TOKEN_FILE brama list --cert job.crt --key job.key");
        assert_eq!(site.sh(STATUS).err, "");
        assert_eq!(site.sh("brama config check --config node1.toml").err, "");
    }
    let page = site.sh(r#"curl --cacert ca.crt -H "Authorization: Bearer $(cat admin.token)" https://127.0.0.1:7401/metrics"#);
    let time = |kind: &str| {
        brama_harness::metrics::value(&page.out, &format!("brama_certificate_{kind}_time_seconds")).unwrap()
    };
    assert_eq!(((time("expiry") - time("warning")) / 60.0).round(), 360.0);
}

#[test]
fn a_ca_with_a_new_key_warns_until_all_nodes_have_it() {
    let mut site = Site::init(3);
    site.sh("cp ca.crt own.crt; brama cert ca --out new; cat ca.crt new/ca.crt > both.crt");
    site.edit_config(1, |text| text.replace("ca.crt", "own.crt"));
    site.start(&[1, 2, 3]);
    let warns = || site.sh(&format!("{STATUS} --ca both.crt")).err.contains(REFUSED);
    let renew = |id: u64| format!("brama cert node {id} --ca-key new/ca.key --ca-cert new/ca.crt --replace");

    site.change_files(&[1], &format!("cp new/ca.crt own.crt; {}", renew(1)));
    site.wait_for_log("node1", REFUSED);
    site.change_files(&[1], &renew(1));
    assert!(warns(), "a further renewal mends nothing");

    // The others take the steps of the manual.
    site.change_files(&[2, 3], "cp both.crt ca.crt");
    site.change_files(&[2, 3], &format!("{}; {}", renew(2), renew(3)));
    site.change_files(&[2, 3], "cp new/ca.crt ca.crt");
    eventually(|| (!warns()).then_some(()));
    assert!(!site.read("node2.log").contains(REFUSED));
}

#[test]
fn trusting_both_cas_ends_the_warning() {
    let mut site = Site::init(1);
    site.start(&[1]);
    site.change_files(
        &[1],
        "cp ca.crt old.crt; brama cert ca --replace; brama cert node 1 --replace",
    );
    site.says(STATUS, 0, REFUSED);
    site.change_files(&[1], "cat old.crt >> ca.crt");
    assert_eq!(site.sh(STATUS).err, "");
}

//! A token warns before it expires.

use crate::security::site::Site;

#[test]
fn a_token_warns_only_shortly_before_its_end() {
    let mut site = Site::init(1);
    if !site.has("curl") {
        return;
    }
    site.start(&[1]);
    // One of them is in its last quarter at almost any time, however slow the machine is.
    let lives = "130 100 75 57 43 33 25 19 14 11 8 6 4";
    site.sh(&format!(
        "brama token create lasting --role observe --expires 1h --out lasting.token
        brama token create scoped --role observe --scope shop --out scoped.token
        for life in {lives}; do brama token create short-$life --role report --expires ${{life}}s; done"
    ));
    let warning = r#"the token "short-[0-9]*" expires at 2"#;
    let metric = r#"curl -sf --cacert ca.crt -H "Authorization: Bearer $(cat admin.token)" \
        https://127.0.0.1:7401/metrics | sed -n 's/^brama_security_warnings //p'"#;
    site.until(&format!("[ $({metric}) -gt 0 ]"));
    site.until(&format!(
        "brama token list 2> err; grep '^warning: {warning}' err"
    ));
    // A token with scopes does not learn the names of others.
    site.until(&format!(
        "brama cluster status &> before
        BRAMA_TOKEN_FILE=scoped.token brama cluster status &> scoped
        brama cluster status &> after
        grep '{warning}' before; grep '{warning}' after"
    ));
    assert!(!site.read("scoped").contains("short-"));
    assert!(!site.read("after").contains("lasting"));
    site.wait_for_log("node1", "give its users a new one");

    // The last one is not revoked, but expires.
    site.sh(&format!(
        "for life in {}; do brama token revoke short-$life; done",
        lives.trim_end_matches(" 4")
    ));
    site.until(&format!("[ $({metric}) = 0 ]"));
    let texts = site.sh("brama cluster status 2>&1; brama token list 2>&1").out;
    assert!(!texts.contains("expires at"), "{texts}");
}

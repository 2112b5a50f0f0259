//! The commands of "Policy files" in docs/operate/circuits.md, with tokens for one scope.

use crate::security::site::{Site, all_blocks, blocks};

const PAGE: &str = "circuits.md";

#[test]
fn a_pipeline_checks_and_applies_the_files_of_one_scope() {
    let about_files = all_blocks(PAGE, "sh")
        .into_iter()
        .filter(|(_, code)| code.contains("policies/"));
    assert_eq!(about_files.count(), 4, "each block is tested");
    let [start] = blocks(PAGE, "Start from a running cluster", "sh");
    let [pull_request, merge] = blocks(PAGE, "A pipeline", "sh");
    let [example] = blocks(PAGE, "The format", "toml");
    let [output] = blocks(PAGE, "A pipeline", "diff");
    let with = |token: &str, script: &str| format!("export BRAMA_TOKEN_FILE={token}.token\n{script}");
    let mut site = Site::init(1);
    site.start(&[1]);
    site.sh("brama token create review --role observe --scope shop --out review.token
        brama token create merge --role operate --scope shop --out merge.token
        brama register payment_api --scope shop --max-attempts 5
        brama register old_api --scope shop
        brama configure old_api --scope shop --max-attempts 9
        printf 'owner = \"shop\"\\n[[circuit]]\\nscope = \"bank\"\\nname = \"ledger\"' | tee bank.toml | brama apply -");
    site.sh(&with("merge", &start));
    site.sh(
        "brama register payment_api --scope shop --follow-deployment checkout --probe-timeout 1m
        brama open payment_api --scope shop --expiry never",
    );

    site.write("policies/shop.toml", &example);
    let review = site.sh(&with("review", &pull_request)).out;
    for line in output.lines() {
        assert!(review.contains(line), "{line}\n{review}");
    }
    site.says(&with("review", &merge), 10, "operate");
    site.sh(&with("merge", &merge));
    assert!(
        site.sh(&with("review", &pull_request))
            .out
            .contains("no differences")
    );
    let status = site.sh("brama status payment_api --scope shop --json").json();
    assert_eq!(status["circuit"]["state"], "open");
    assert_eq!(status["circuit"]["policy"]["max_attempts"], 3);
    // The pruned circuit stays, and so does the owner's entry outside the scope of the token.
    site.sh("brama status old_api --scope shop; brama diff bank.toml");
    let [nightly] = blocks(PAGE, "Find forgotten overrides", "sh");
    site.sh(&with("review", &nightly));
    site.sh("brama configure payment_api --scope shop --min-reporters 16");
    let found = site.sh(&with("review", &format!("{} || [ $? -eq 12 ]", nightly.trim())));
    assert!(found.out.contains("--clear-manual min_reporters"), "{found:?}");
    site.until("brama audit | grep 'file of shop.*max_attempts 5 -> 3.*by merge'");
    assert!(!site.sh(&with("review", "brama export")).out.contains("ledger"));

    // The remarks tell nothing about circuits and owners outside the scope.
    site.write(
        "guess.toml",
        "owner = 'guess'\n[[circuit]]\nscope = 'shop'\nname = 'vault'",
    );
    site.sh(
        "brama register vault --scope bank; brama configure vault --scope bank --max-attempts 9
        sed s/shop/bankers/ bank.toml | brama apply --adopt -",
    );
    let guess = "brama diff --prune --fail-on-manual --json guess.toml || true";
    let all = site.sh(guess).out;
    assert!(all.contains("\"bank\"") && all.contains("bankers"), "{all}");
    let scoped = site.sh(&with("review", guess)).out;
    assert!(scoped.contains("vault") && !scoped.contains("bank"), "{scoped}");

    site.write("policies/more.toml", "owner = 'shop'\n[defaults]\nexpiry = 30");
    site.says(
        &with("review", &pull_request),
        2,
        "policies/more.toml:3: defaults: expiry",
    );

    // One entry that the token may not set stops all others.
    site.write(
        "policies/shop.toml",
        &example.replace("max_attempts = 3", "max_attempts = 4"),
    );
    for (entry, error) in [
        (
            "[[circuit]]\nscope = 'bank'\nname = 'other'",
            "policies/more.toml:",
        ),
        ("[profile.http]", "policies/more.toml:2: profile http"),
        ("[defaults]", "policies/more.toml:2: defaults"),
    ] {
        site.write("policies/more.toml", &format!("owner = 'shop'\n{entry}"));
        site.says(&with("merge", &merge), 10, error);
    }
    assert!(site.sh("brama export").out.contains("max_attempts = 3"));
}

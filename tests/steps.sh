# The steps of scripts/test. `step` in scripts/steps.sh explains the options.

# The standard steps have a fixed seed, so that they give each user the same result. The steps
# `random-*` draw a new one for each run, unless BRAMA_SEED repeats an earlier one.
fixed_seed=1
seed=${BRAMA_SEED:-$((RANDOM << 15 | RANDOM))}

# `clients_but [LANGUAGE..]`: prints the folders of all other clients. The program `brama` uses the
# Rust client only for `dev --demo` and `proxy`.
clients_but() {
  local language
  for language in elixir go java python typescript; do
    [[ " $* " == *" $language "* ]] || printf 'clients/%s ' "$language"
  done
  [[ " $* " == *" rust "* ]] || printf 'crates/client/%s ' src tests examples
}
# Only the tests of the scripts and the comparisons read notes. Several steps read other pages.
notes="ARCHITECTURE.md CHANGELOG.md CONTRIBUTING.md SECURITY.md"
pages="$notes README.md docs"

# The steps install these too, but one installation is quicker than twenty. It also updates no
# library after a step has passed with it.
install_packages() {
  have chromium-headless-shell curl dnsmasq-base faketime gunicorn haproxy iproute2 libnginx-mod-http-echo libnss-wrapper \
    nats-server nftables nginx nodejs npm openssl pgbouncer php-cli php-curl postgresql prometheus \
    prometheus-alertmanager python3 python3-venv rabbitmq-server rclone redis-server ruby shellcheck \
    tinyproxy-bin valgrind zstd || true
}

# `tests_with_programs JOBS PATTERN`: a test skips itself if it misses one of these packages.
tests_with_programs() {
  have curl openssl nginx haproxy faketime iproute2 nftables valgrind || true
  scripts/run-tests "$@"
}

# Cargo uses the cores better if it builds the fault suite together with the tests.
build_tests() {
  build_product_tests brama ${planned[build-faults]:+brama-faults}
}

rust_conformance() {
  tests/conformance/run -- "$target/debug/brama-conformance"
}

# `build CPU NAME COMMAND..`: Cargo runs one build at a time.
build() { locks=cargo step build "$@"; }
# `check CPU NAME COMMAND..`: an extended step with real nodes. It must not call Cargo.
check() { needs="${needs:-build-node}" step extended "$@"; }
for_rust="$pages $(clients_but rust)"

# Other steps wait for the builds, so they get half of the machine, and not only its spare time.
half=$((cores * 50))
build $half build-tests build_tests
build $half build-faults compile_programs brama brama-faults
build $half build-node compile_programs brama
build $half build-tool-tests build_tool_tests
build $half build-services compile_programs brama brama-conformance brama-example-checkout brama-sdks brama-bench
build $half build-old-node build_old_node

step standard spare format scripts/lint --format
needs=build-tests locks=cargo step standard spare lints scripts/lint --clippy
needs=build-tests step standard $((cores * 100)) crates \
  env BRAMA_INSTALL=no PROPTEST_RNG_SEED=$fixed_seed scripts/run-tests $((3 * cores)) '^product '
# Beside the other tests, the minute would have a third of the faults.
needs=build-faults step standard alone faults \
  env BRAMA_INSTALL=no BUILD=debug scripts/faults --minutes 1 --seed $fixed_seed

step extended 50 packages install_packages

# The lints and the tests of a client share its folders, so the tests wait for these.
for language in python typescript go elixir java; do
  locks=$language ignores="$pages $(clients_but $language)" \
    step extended 100 $language-lints clients/$language/check lint api
done

# Work without deadlines. A busy machine can leave it almost no CPU time for minutes.
needs=build-tool-tests ignores=$for_rust \
  step extended spare simulations env BRAMA_TEST_TIMEOUT=1h scripts/run-tests "$cores" '^simulations '
ignores=$for_rust locks=cargo step extended spare doc-examples debug_cargo test --doc --quiet
needs=build-tool-tests ignores=$for_rust locks=cargo step extended spare tool-lints scripts/lint --tools
ignores="$pages $(clients_but go)" step extended spare servers-lints bench/servers/check lint
ignores="$pages $(clients_but python go)" step extended spare queues-lints tests/integrations/queues/run lint
needs=build-tests step extended spare random-properties \
  env BRAMA_TEST_TIMEOUT=1h PROPTEST_RNG_SEED="$seed" scripts/run-tests "$cores" \
  '^product crates/(core:|history:|client:lib (outcome|session::cache)|raft:lib (consistency|storage::state_store))'
# New vulnerabilities become known without a change of the inputs, so this is never reused.
step extended spare dependencies scripts/supply-chain
ignores="$pages $(clients_but)" step extended spare packaging-lints packaging/checks/run lint
needs="build-tests build-tool-tests" ignores=$pages step extended spare completeness tests/project/scripts/completeness

# Tests with real processes and clocks. The longest come first, so that none runs alone at the end.
ignores="$notes $(clients_but python)" locks=browser check 70 dashboard tests/operations/dashboard/run
needs="build-node build-tool-tests" ignores=$for_rust check 100 scenarios tests_with_programs $((2 * cores)) '^scenarios '
needs=build-tests ignores="$notes $(clients_but rust)" check 90 programs tests_with_programs $((2 * cores)) '^programs '
ignores="$pages $(clients_but java)" locks=java check 100 java clients/java/check test released-readme conformance programs
ignores="$pages $(clients_but java)" locks=java check 70 spring clients/java/check spring spring-versions
ignores="$pages $(clients_but java)" locks=java check 60 kafka clients/java/check kafka
ignores="$notes $(clients_but python)" locks=python \
  check 80 python clients/python/check test released-readme programs conformance released
for language in typescript go elixir; do
  ignores="$pages $(clients_but $language)" locks=$language \
    check 90 $language clients/$language/check test released-readme conformance
done
ignores="$pages $(clients_but elixir)" check 60 elixir-runtimes clients/elixir/check runtimes
needs=build-services ignores=$for_rust check 50 rust rust_conformance
needs="build-node build-old-node" ignores="$notes $(clients_but python)" check 80 procedures tests/operations/procedures/run 2 3
needs="build-node build-old-node" ignores="$pages $(clients_but)" check 60 outage-upgrade tests/operations/procedures/outage
needs="build-faults build-old-node" ignores=$for_rust check 120 upgrade env BUILD=debug scripts/faults upgrade --seconds 1 --seed 1
needs="build-faults build-tool-tests" ignores=$for_rust check 60 lossy-suite env BUILD=debug scripts/faults lossy-suite
needs=build-faults check 120 random-faults env BUILD=debug scripts/faults --minutes 1 --seed "$seed"
ignores="$notes $(clients_but)" check 30 monitoring tests/operations/monitoring/run --faults
needs=build-services ignores=$pages locks="typescript elixir java" check 80 six-languages tests/conformance/mixed/run
ignores="$pages $(clients_but python typescript go)" locks=typescript check 30 defaults tests/conformance/defaults/run
ignores="$pages $(clients_but python go)" check 40 queues tests/integrations/queues/run
ignores="$pages $(clients_but python go)" check 40 queues-rabbitmq-4 tests/integrations/queues/run --rabbitmq-4 'rabbitmq/*'
ignores="$notes $(clients_but python rust)" check 30 proxy tests/integrations/proxy/run
ignores="$notes $(clients_but python)" check 40 sdks-page tests/integrations/sdks/python/page
ignores="$pages $(clients_but python)" check 20 job-queue tests/integrations/sdks/python/jobs
needs=build-services ignores=$for_rust check 30 rust-sdks tests/integrations/sdks/run rust
for language in python typescript go java; do
  ignores="$pages $(clients_but $language)" check 70 $language-sdks tests/integrations/sdks/run $language
done
ignores="$pages $(clients_but elixir)" locks=elixir check 30 elixir-sdks tests/integrations/sdks/run elixir
ignores="$pages $(clients_but go rust)" check 60 servers bench/servers/check test
needs=build-services ignores=$for_rust check 40 features bench/features/run --quick --circuits 200 --days 1 --past-circuits 2
ignores="$pages $(clients_but)" check 70 openapi tests/api/openapi/run --phases coverage
ignores="$notes $(clients_but)" check 50 chart packaging/checks/run chart
ignores="$notes $(clients_but python)" check 30 manual tests/project/manual/run
ignores="$pages $(clients_but)" check 50 smallest-client tests/conformance/run -- python3 -m smallest
ignores='' step extended 40 scripts tests/project/scripts/run
ignores='' locks=browser step extended 60 site tests/project/site/run
ignores="$pages $(clients_but)" check 50 grpc tests/api/grpc/run

# Only what is long by nature: full sizes, fuzzing, mutants, the soak test, and the builds that
# compile all dependencies again, which are those of a release and of rustdoc.
long() { needs="${needs-build-node}" step long alone "$@"; }
in_full() { BRAMA_SIZE=full BRAMA_TEST_TIMEOUT=1h "$@"; }
timed() { BRAMA_JUDGE_SPEED=yes "$@"; }
# With release builds, on a real disk.
optimized() { env -u BUILD -u BRAMA_BIN -u BRAMA_FAULTS -u BRAMA_BUILT -u TMPDIR "$@"; }
needs='' long rustdoc scripts/lint --doc --features
needs=build-tests long crates-in-full timed in_full tests_with_programs 1 '^(product|programs) '
needs=build-tool-tests long simulations-in-full in_full scripts/run-tests "$cores" '^simulations '
long dashboard-timed timed in_full tests/operations/dashboard/run
needs='' long fuzzing scripts/fuzz
long openapi-random env EXAMPLES=15 tests/api/openapi/run
long elixir-in-full clients/elixir/check runtimes-in-full
needs="build-node build-old-node" long many-procedures tests/operations/procedures/run --rounds 3 {4..21}
needs=build-services long sdk-fleets tests/integrations/sdks/run --fleets
long job-outage tests/integrations/sdks/python/outage
long queues-in-full tests/integrations/queues/run --long
long kafka-in-full clients/java/check kafka-in-full
needs='' long all-faults optimized scripts/faults --all --minutes 10
needs='' long soak optimized scripts/soak --minutes 0.7 --rate 1000 --smoke

# The steps of scripts/test. `step` in scripts/steps.sh explains the options.

cores=$(nproc)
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
  have chromium curl dnsmasq-base faketime gunicorn haproxy iproute2 libnginx-mod-http-echo libnss-wrapper nats-server \
    nftables nginx nodejs npm openssl pgbouncer php-cli php-curl postgresql prometheus prometheus-alertmanager python3 \
    python3-venv rabbitmq-server rclone redis-server ruby shellcheck tinyproxy-bin valgrind zstd || true
}

# `tests_with_programs JOBS PATTERN`: a test skips itself if it misses one of these packages.
tests_with_programs() {
  have curl openssl nginx haproxy faketime iproute2 nftables valgrind || true
  scripts/run-tests "$@"
}

# Cargo uses the processors better if it builds the fault suite together with the tests.
build_tests() {
  build_product_tests brama ${planned[build-faults]:+brama-faults}
}

rust_conformance() {
  tests/conformance/run -- "$target/debug/brama-conformance"
}

step setup packages install_packages
step setup build-tests build_tests
step setup build-faults compile_programs brama brama-faults
step setup build-services compile_programs brama brama-conformance brama-example-checkout brama-sdks
step setup build-node compile_programs brama

step standard format scripts/lint --format
needs=build-tests step standard lints scripts/lint --clippy
needs=build-tests step standard crates \
  env BRAMA_INSTALL=no PROPTEST_RNG_SEED=$fixed_seed scripts/run-tests $((3 * cores)) '^product '
# Beside the other tests, the minute would have a third of the faults.
needs=build-faults step standard faults env BRAMA_INSTALL=no BUILD=debug scripts/faults --minutes 1 --seed $fixed_seed

# The extended steps run in three lanes. This one builds, lints, and runs tests without deadlines,
# at a low priority. What other lanes need comes first.
step computing build-tool-tests build_tool_tests
for language in python typescript go elixir; do
  ignores="$pages $(clients_but $language)" step computing $language-lints clients/$language/check lint api
done
ignores="$pages $(clients_but go)" step computing servers-lints bench/servers/check lint
ignores="$pages $(clients_but python go)" step computing queues-lints tests/integrations/queues/run lint
step computing build-old-node build_old_node
step computing build-bench compile_programs brama-bench
for_rust="$pages $(clients_but rust)"
needs=build-tool-tests ignores=$for_rust \
  step computing simulations env BRAMA_TEST_TIMEOUT=1h scripts/run-tests "$cores" '^computing '
needs=build-tests step computing random-properties env PROPTEST_RNG_SEED="$seed" scripts/run-tests "$cores" \
  '^product crates/(core:|history:|client:lib (outcome|session::cache)|raft:lib (consistency|storage::state_store))'
ignores=$for_rust step computing doc-examples debug_cargo test --doc --quiet
# New vulnerabilities become known without a change of the inputs, so this is never reused.
step computing dependencies scripts/supply-chain
ignores="$pages $(clients_but)" step computing packaging-lints packaging/checks/run lint
needs=build-tool-tests ignores=$for_rust step computing tool-lints scripts/lint --tools

# Tests with real processes and clocks. This lane must not call Cargo, which waits for the first.
# The steps that leave the most processor time to the other lanes come first.
node_step() { needs="${needs:-build-node}" step waiting "$@"; }
needs=build-tests ignores="$notes $(clients_but rust)" node_step programs tests_with_programs $((2 * cores)) '^programs '
ignores="$notes $(clients_but python)" node_step manual tests/project/manual/run
needs=build-services ignores=$for_rust node_step rust rust_conformance
ignores="$pages $(clients_but)" node_step smallest-client tests/conformance/run -- python3 -m smallest
ignores="$pages $(clients_but)" node_step grpc tests/api/grpc/run
ignores="$notes $(clients_but python)" node_step dashboard tests/operations/dashboard/run
ignores='' step waiting site tests/project/site/run
ignores="$notes $(clients_but)" node_step monitoring tests/operations/monitoring/run
ignores="$notes $(clients_but)" node_step chart packaging/checks/run chart
ignores="$pages $(clients_but java)" node_step java clients/java/check test api conformance spring kafka programs
# The lints and the tests of a client share their folders.
after=python-lints ignores="$notes $(clients_but python)" \
  node_step python clients/python/check test programs conformance released
for language in typescript go elixir; do
  after=$language-lints ignores="$pages $(clients_but $language)" \
    node_step $language clients/$language/check test conformance
done
ignores="$pages $(clients_but go rust)" node_step servers bench/servers/check test
needs="build-node build-bench" ignores=$for_rust \
  node_step features bench/features/run --quick --circuits 200 --days 1 --past-circuits 2
needs=build-services after="typescript-lints elixir-lints" ignores=$pages node_step six-languages tests/conformance/mixed/run
after="typescript-lints six-languages" ignores="$pages $(clients_but python typescript go)" \
  node_step defaults tests/conformance/defaults/run
needs="build-node build-tool-tests" ignores=$for_rust node_step scenarios tests_with_programs $((2 * cores)) '^waiting '
needs="build-faults build-old-node" ignores=$for_rust \
  node_step upgrade env BUILD=debug scripts/faults upgrade --seconds 1 --seed 1
needs=build-faults node_step random-faults env BUILD=debug scripts/faults --minutes 1 --seed "$seed"
needs="build-node build-old-node" ignores="$notes $(clients_but python)" node_step procedures tests/operations/procedures/run 2 3
needs="build-node build-old-node" ignores="$pages $(clients_but)" node_step outage-upgrade tests/operations/procedures/outage
needs=build-services ignores=$for_rust node_step rust-sdks tests/integrations/sdks/run rust
for language in python typescript go elixir java; do
  ignores="$pages $(clients_but $language)" node_step $language-sdks tests/integrations/sdks/run $language
done
ignores="$notes $(clients_but python)" node_step sdks-page tests/integrations/sdks/python/page
ignores="$notes $(clients_but python rust)" node_step proxy tests/integrations/proxy/run
after=queues-lints ignores="$pages $(clients_but python go)" node_step queues tests/integrations/queues/run

# These use less than one processor, like the steps that follow `programs`.
needs=build-node after=programs ignores="$pages $(clients_but)" step light openapi tests/api/openapi/run --phases coverage
ignores='' step light scripts tests/project/scripts/run

long_step() { needs="${needs-build-node}" step long "$@"; }
in_full() { BRAMA_SIZE=full BRAMA_TEST_TIMEOUT=1h "$@"; }
timed() { BRAMA_JUDGE_SPEED=yes "$@"; }
# With release builds, on a real disk.
optimized() { env -u BUILD -u BRAMA_BIN -u BRAMA_FAULTS -u BRAMA_BUILT -u TMPDIR "$@"; }
needs='' long_step rustdoc scripts/lint --doc --features
needs=build-tests long_step crates-in-full timed in_full tests_with_programs 1 '^(product|programs) '
needs=build-tool-tests long_step simulations-in-full in_full scripts/run-tests "$cores" '^(computing|long bench/outages)'
needs="build-node build-tool-tests" long_step more-scenarios tests_with_programs $((2 * cores)) '^long tests/'
long_step dashboard-timed timed in_full tests/operations/dashboard/run
needs='' long_step fuzzing scripts/fuzz
long_step openapi-random env EXAMPLES=15 tests/api/openapi/run
long_step spring-versions clients/java/check spring-versions
long_step elixir-runtimes clients/elixir/check runtimes-in-full
needs="build-node build-old-node" long_step many-procedures tests/operations/procedures/run --rounds 3 {4..21}
needs=build-services long_step sdk-fleets tests/integrations/sdks/run --fleets
long_step job-queue tests/integrations/sdks/python/jobs
long_step job-outage tests/integrations/sdks/python/outage
long_step queues-in-full tests/integrations/queues/run --long
long_step queues-rabbitmq-4 tests/integrations/queues/run --rabbitmq-4 'rabbitmq/*'
long_step kafka-in-full clients/java/check kafka-in-full
long_step alert-causes tests/operations/monitoring/run --faults
needs='' long_step all-faults optimized scripts/faults --all --minutes 10
needs='' long_step soak optimized scripts/soak --minutes 0.7 --rate 1000 --smoke

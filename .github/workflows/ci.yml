# Runs the steps of .ci/run side by side, and those of `scripts/test --long` once a week. It also
# publishes the downloads and the site of a tag.
# docs/internals/publish.md says how to set up a repository for that.
# actionlint checks this file (scripts/test scripts). It has not run on a hosted runner.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: ${{ matrix.job }}
    runs-on: ubuntu-24.04
    # The tests use Debian's packages, and root for namespaces, loop devices and FUSE.
    # They also create cgroups, which a container's own cgroup cannot have while it has processes.
    # The version of Rust is `rust-version` in Cargo.toml.
    container: &container
      image: rust:1.100-bookworm
      options: --privileged --cgroupns=host --init --volume /dev:/dev
    timeout-minutes: 60
    strategy:
      fail-fast: false
      # The steps of a job share their builds. A test requires each step of .ci/run here.
      matrix:
        include:
          - { job: readme, steps: format lints crates faults }
          - { job: crates, steps: programs random-properties random-faults completeness }
          - { job: scenarios, steps: scenarios lossy-suite }
          - { job: tools, steps: simulations doc-examples tool-lints features }
          - { job: upgrade, steps: upgrade procedures outage-upgrade }
          - { job: interfaces, steps: manual grpc openapi dashboard site monitoring chart }
          - { job: python, steps: python-lints python smallest-client python-sdks sdks-page job-queue }
          - { job: typescript, steps: typescript-lints typescript typescript-sdks }
          - { job: go, steps: go-lints go servers-lints servers go-sdks }
          - { job: elixir, steps: elixir-lints elixir elixir-runtimes elixir-sdks }
          - { job: java, steps: java-lints java spring kafka java-sdks }
          - { job: recipes, steps: proxy queues-lints queues queues-rabbitmq-4 }
          - { job: rust, steps: rust rust-sdks six-languages defaults }
          - { job: project, steps: dependencies packaging-lints scripts }
    steps: &test
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the tests take releases from the history
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global --add safe.directory "$PWD" && rustup component add clippy rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.job }}
          cache-directories: |
            ~/.cache/brama/tools
            ~/.cache/brama/nodes
      - run: scripts/test --fresh ${{ matrix.steps }}
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs-${{ matrix.job }}
          path: target/logs

  long:
    name: ${{ matrix.job }}
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    container: *container
    timeout-minutes: 360
    strategy:
      fail-fast: false
      # A test requires each step of the suite `long` here.
      matrix:
        include:
          - { job: full-crates, steps: crates-in-full dashboard-timed, weekly: true }
          - { job: full-simulations, steps: simulations-in-full, weekly: true }
          - { job: full-procedures, steps: many-procedures, weekly: true }
          - { job: full-clients, steps: elixir-in-full sdk-fleets job-outage queues-in-full kafka-in-full, weekly: true }
          - { job: rustdoc, steps: rustdoc, weekly: true }
          - { job: fuzzing, steps: fuzzing openapi-random, weekly: true }
          - { job: release-build, steps: all-faults soak, weekly: true }
    steps: *test

  # These jobs run the code of dependencies, so their token can only read. They use no cache.
  build:
    name: build ${{ matrix.product }}
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    container: *container
    timeout-minutes: 120
    strategy:
      matrix:
        include:
          - { product: packages, command: scripts/package }
          - { product: client-packages, command: scripts/package-clients }
          - { product: site, command: scripts/site && tests/project/site/run --built }
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global --add safe.directory "$PWD"
      - run: scripts/publish --check "$GITHUB_REF_NAME"
      - run: ${{ matrix.command }}
      - uses: actions/upload-artifact@v7
        if: matrix.product != 'site'
        with:
          name: ${{ matrix.product }}
          path: target/${{ matrix.product }}
          if-no-files-found: error
      - uses: actions/upload-pages-artifact@v5
        if: matrix.product == 'site'
        with:
          path: target/site

  release:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write # creates the release
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: "*packages"
          path: target
      - run: scripts/publish "$GITHUB_REF_NAME" target/packages target/client-packages
        env:
          GH_TOKEN: ${{ github.token }}

  site:
    needs: release
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      pages: write
      id-token: write # proves to GitHub Pages where the site comes from
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - id: deployment
        uses: actions/deploy-pages@v5

# Runs the steps of .ci/run side by side, and builds the packages for a tag.
# actionlint checks this file (scripts/test scripts). It has not run on a hosted runner.
name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: ${{ matrix.job }}
    runs-on: ubuntu-24.04
    # The tests use Debian's packages, and root for namespaces, loop devices and FUSE.
    # The version of Rust is `rust-version` in Cargo.toml.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --volume /dev:/dev
    timeout-minutes: 60
    strategy:
      fail-fast: false
      # The steps of a job share their builds. A test requires each step of .ci/run here.
      matrix:
        include:
          - { job: crates, steps: format lints crates faults programs }
          - { job: tools, steps: scenarios simulations doc-examples tool-lints }
          - { job: upgrade, steps: upgrade procedures }
          - { job: interfaces, steps: manual grpc openapi dashboard monitoring chart }
          - { job: python, steps: python-lints python smallest-client python-comparison python-sdks sdks-page }
          - { job: typescript, steps: typescript-lints typescript typescript-comparison typescript-sdks }
          - { job: go, steps: go-lints go servers-lints servers go-comparison go-sdks }
          - { job: elixir, steps: elixir-lints elixir elixir-sdks }
          - { job: java, steps: java java-comparison java-sdks }
          - { job: rust, steps: rust rust-sdks six-languages }
          - { job: project, steps: dependencies packaging-lints scripts }
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the tests take releases from the history
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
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
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ matrix.job }}
          path: target/logs

  packages:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --volume /dev:/dev
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global --add safe.directory "$PWD"
      - name: The tag names the version
        run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: scripts/package
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/packages
          if-no-files-found: error

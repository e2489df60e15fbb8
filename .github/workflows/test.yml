name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

env:
  CARGO_INCREMENTAL: "0"
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  test:
    name: ${{ matrix.os }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        include:
          - os: ubuntu-latest
          - os: macos-latest
          # The tests of whole nodes use Unix signals and /bin/sh.
          - os: windows-latest
            packages: -p meshwork-protocol -p meshwork-actors
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
      - name: Run the demo
        run: cargo run --locked -- demo --headless --kill us-east-1
      - name: Run a job command
        timeout-minutes: 2
        run: |
          export MESHWORK_STORE="$RUNNER_TEMP/jobs.db"
          target/debug/meshwork migrate
          target/debug/meshwork node --id one --bind 127.0.0.1:0 --run 'greet=echo hello' &
          trap 'kill $!' EXIT
          job=$(target/debug/meshwork enqueue greet null)
          until target/debug/meshwork jobs "$job" --json | grep '"hello"'; do sleep 1; done
          target/debug/meshwork status one
      - name: Run the tests
        if: ${{ !cancelled() }}
        # With CI set, the few tests that need root would fail instead of being skipped.
        run: |
          if [ "$RUNNER_OS" = macOS ]; then ulimit -n 4096; fi
          CI=false cargo test --locked --no-fail-fast ${{ matrix.packages }}

name: CI

on:
  push:
    branches: [main]
  pull_request:
  # With `--all`.
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    env:
      OPTIONS: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && '--all' || '' }}
    steps:
      - uses: actions/checkout@v4
      # The tests need Debian 12, and make network namespaces, control groups and mounts.
      - name: Check and test
        run: >-
          docker run --rm --init --privileged --cgroupns host
          --volume /lib/modules:/lib/modules:ro
          --volume "$RUNNER_TEMP:/tmp"
          --volume "$PWD:/overlay" --workdir /overlay
          rust:1.95-bookworm .ci/run ${OPTIONS:+"$OPTIONS"}
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: junit
          path: target/nextest/default/junit.xml

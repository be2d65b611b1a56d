name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      # The tests need Debian 12, and make network namespaces, control groups and mounts.
      - name: Check and test
        run: >-
          docker run --rm --init --privileged --cgroupns host
          --volume /lib/modules:/lib/modules:ro
          --volume "$RUNNER_TEMP:/tmp"
          --volume "$PWD:/overlay" --workdir /overlay
          rust:1.95-bookworm .ci/run

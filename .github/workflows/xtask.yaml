name: Commands of xtask

on:
  workflow_call:
    inputs:
      commands:
        description: A JSON list of arguments of `cargo xtask`. Each runs in a job of its own.
        type: string
        required: true

permissions:
  contents: read

jobs:
  xtask:
    name: ${{ matrix.command }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        command: ${{ fromJSON(inputs.commands) }}
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade's tests build earlier releases.
          fetch-depth: 0
      - uses: actions/cache@v4
        with:
          key: ${{ matrix.command }}-${{ hashFiles('Cargo.lock') }}
          restore-keys: ${{ matrix.command }}-
          path: |
            target/registry
            target/tools
            target/debug/.fingerprint
            target/debug/build
            target/debug/deps
      - run: .ci/in-debian cargo xtask ${{ matrix.command }}
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() && startsWith(matrix.command, 'test') }}
        with:
          name: junit ${{ matrix.command }}
          path: target/nextest/default/junit.xml
      - uses: actions/upload-artifact@v4
        if: ${{ matrix.command == 'test --full' || matrix.command == 'test arm64' }}
        with:
          name: packages ${{ matrix.command }}
          path: |
            target/package/*.deb
            target/package/*.rpm
            target/package/*.tar.xz
          if-no-files-found: error

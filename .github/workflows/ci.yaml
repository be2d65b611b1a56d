name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  change:
    if: ${{ github.event_name == 'push' || github.event_name == 'pull_request' }}
    uses: ./.github/workflows/xtask.yaml
    with:
      commands: '["check", "test"]'
  night:
    if: ${{ github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' }}
    uses: ./.github/workflows/xtask.yaml
    with:
      # A job may take five hours, so each suite of the nightly run has its own.
      commands: >-
        ["check --all", "test --full", "test unit --nightly", "test program --nightly", "test netns --nightly", "test engines --nightly",
        "test upgrade --nightly", "test vm --nightly", "test arm64 --nightly", "test cards --nightly"]
  advisories:
    if: ${{ github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' }}
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: cargo install cargo-deny --locked
      - run: cargo deny check advisories

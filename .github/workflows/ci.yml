# A commit has to pass .ci/run. Each night, every test runs, in shards side by side.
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

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  commit:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The number of commits selects the slice.
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - name: Allow the user namespaces that confine a run
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run

  stage:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    name: ${{ matrix.stage }} ${{ matrix.shard }} ${{ matrix.runner }}
    runs-on: ${{ matrix.runner || 'ubuntu-24.04' }}
    timeout-minutes: ${{ matrix.stage == 'soak' && 240 || 45 }}
    continue-on-error: ${{ matrix.stage == 'soak' }}
    strategy:
      fail-fast: false
      matrix:
        # The jobs run as an ordinary user, so the stage `unprivileged` would only repeat tests.
        include:
          - { stage: check }
          - { stage: kept }
          - { stage: test, runner: ubuntu-24.04-arm }
          - { stage: everything, shard: 1/8 }
          - { stage: everything, shard: 2/8 }
          - { stage: everything, shard: 3/8 }
          - { stage: everything, shard: 4/8 }
          - { stage: everything, shard: 5/8 }
          - { stage: everything, shard: 6/8 }
          - { stage: everything, shard: 7/8 }
          - { stage: everything, shard: 8/8 }
          - { stage: soak }
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - name: Allow the user namespaces that confine a run
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run ${{ matrix.stage }} ${{ matrix.shard }}

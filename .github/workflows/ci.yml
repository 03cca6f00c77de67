name: ci
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      - uses: $/.github/actions/toolchains
      # As root, because tests mount file systems and create network namespaces.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      - run: make demo test test-rest
  # This runner has no Linux containers, and so no node. The nightly stage `windows` tests the clients with nodes.
  windows:
    runs-on: windows-2025
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      - run: pip install --constraint constraints.txt ".[testing]"
      - run: python -c "from ottla import *; import ottla.sync"
        working-directory: ${{ runner.temp }}
      - run: ottla certs create --nodes 1
        working-directory: ${{ runner.temp }}
      - run: ottla new shop
        working-directory: ${{ runner.temp }}
      - run: python -m pytest
        working-directory: ${{ runner.temp }}/shop

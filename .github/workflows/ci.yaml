# This workflow passes actionlint, but has not run on GitHub yet.
name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # by a release
  schedule:
    - cron: "17 2 * * *"
permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0} # The upgrade tests build earlier releases.
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", check-latest: true, cache: false}
      - run: docker pull golang:1.27-bookworm # Without its base, the image is not tested.
      - name: Run all checks, as root for disk faults and network namespaces
        run: sudo env "PATH=$PATH" .ci/run

  nightly:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        command:
          - >-
            go test ./cmd/internal/simcluster -v -timeout 2h -run 'TestSimulation$' -sim 20m
            -sim.seeds "${GITHUB_RUN_ID}00-${GITHUB_RUN_ID}39"
          - .ci/fuzz
          - .ci/released all
          - go run golang.org/x/vuln/cmd/govulncheck@latest ./...
    steps:
      - uses: actions/checkout@v5
        with: {fetch-depth: 0}
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", check-latest: true}
      - run: ${{ matrix.command }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: failure-${{ strategy.job-index }}
          path: |
            /tmp/simcluster-*/*.log
            **/testdata/fuzz

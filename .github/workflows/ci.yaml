# The tests run as root and change their host, so each job needs a disposable Debian 12 machine with sudo, git, make and
# micromamba. Pull requests from forks do not run: push one to a branch after reading it.
name: CI

on:
  push:
  schedule:
    - cron: "0 1 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  ci:
    runs-on: [self-hosted, linux, x64]
    timeout-minutes: 60
    outputs:
      targets: ${{ steps.targets.outputs.json }}
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: actions/setup-go@v5
        with: {go-version-file: go.mod, cache: false}
      - id: targets
        run: echo "json=$(make --silent list-full)" >>"$GITHUB_OUTPUT"
      - run: sudo env "PATH=$PATH" .ci/run
      - if: failure()
        uses: actions/upload-artifact@v4
        with: {name: results, path: bin/results}

  full:
    if: github.event_name != 'push'
    needs: ci
    runs-on: [self-hosted, linux, x64]
    timeout-minutes: 120 # includes the builds with empty caches
    strategy:
      fail-fast: false
      matrix:
        target: ${{ fromJSON(needs.ci.outputs.targets) }}
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0, persist-credentials: false} # the upgrade tests build earlier commits
      - uses: actions/setup-go@v5
        with: {go-version-file: go.mod, cache: false}
      - run: sudo env "PATH=$PATH" "SKEP_SEED=$GITHUB_RUN_ID" make "$TARGET"
        env:
          TARGET: ${{ matrix.target }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: results-${{ matrix.target }}
          path: bin/results

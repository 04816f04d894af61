# Builds the files of a release, with the storage engine of four platforms. It publishes nothing
# (docs/releasing.md).
name: Release

on:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  engine:
    name: Engine for ${{ matrix.platform }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        # A binary needs the C library of the system that built it, or a newer one.
        include:
          - { platform: linux-x64, runner: ubuntu-24.04, image: 'buildpack-deps:bookworm' }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm, image: 'buildpack-deps:bookworm' }
          - { platform: darwin-x64, runner: macos-15-intel, image: '' }
          - { platform: darwin-arm64, runner: macos-15, image: '' }
    container: ${{ matrix.image }}
    env:
      MACOSX_DEPLOYMENT_TARGET: '11.0'
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: make test TEST='storage/(leveldb|engine/)'
      - run: make run
      - uses: actions/upload-artifact@v4
        with:
          name: engine-${{ matrix.platform }}
          path: dist/leveldb/leveldb-${{ matrix.platform }}-*.node
          if-no-files-found: error

  release:
    needs: engine
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      # Outside of the checkout, which must be clean.
      - uses: actions/download-artifact@v5
        with:
          pattern: engine-*
          merge-multiple: true
          path: ${{ runner.temp }}/engines
      - run: make release ENGINES="$RUNNER_TEMP/engines"
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: release/
          if-no-files-found: error

# Runs the checks that take long, or whose result can change without a commit.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
env:
  CARGO_INCREMENTAL: "0"
jobs:
  soak:
    strategy:
      fail-fast: false
      matrix:
        part: [no-soak, shard=1/6, shard=2/6, shard=3/6, shard=4/6, shard=5/6, shard=6/6]
    runs-on: ubuntu-24.04
    # As in ci.yml, the tests need root on Debian and the right to mount.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade starts from an earlier commit.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
        timeout-minutes: 10
      # Both are outside of the checkout, where tidy would check their files.
      - name: Fetch ceph/s3-tests
        timeout-minutes: 5
        run: |
          git clone https://github.com/ceph/s3-tests "$RUNNER_TEMP/s3-tests"
          git -C "$RUNNER_TEMP/s3-tests" checkout --detach 8f0ae7b
          echo "S3_TESTS=$RUNNER_TEMP/s3-tests" >> "$GITHUB_ENV"
      # crates/kvfs/tests/it/releases.rs describes these commits. Move the last one after each release.
      - name: Build the previous releases
        if: matrix.part != 'no-soak'
        timeout-minutes: 75
        run: |
          for pair in KVFS_OLD_BIN=9fb3279 KVFS_RELEASE_0_8_BIN=65ff0c23 KVFS_LAST_RELEASE_BIN=7e581831; do
            commit="${pair#*=}"
            git worktree add --detach "$RUNNER_TEMP/$commit" "$commit"
            (
              cd "$RUNNER_TEMP/$commit"
              cargo build --release --locked -p kvfs
              mv target/release/kvfs kvfs
              cargo clean
              echo "${pair%=*}=$PWD/kvfs" >> "$GITHUB_ENV"
            )
          done
      # The step ends before the six hours of its job, so an overrun is reported as a failure.
      - run: cargo xtask nightly --${{ matrix.part }}
        timeout-minutes: 270
  portable:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests hide /proc and /sys with mounts.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: |
          rustup target add aarch64-apple-darwin
          apt-get update
          apt-get install --yes --no-install-recommends iproute2 python3-venv
      - run: cargo xtask portable
  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Continue with the corpora of the last run
        uses: actions/cache@v4
        with:
          path: target/fuzz/runs
          key: fuzz-${{ github.run_id }}
          restore-keys: fuzz-
      - run: cargo xtask fuzz
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: failing-inputs
          path: crates/**/__fuzz__/*/crashes/*
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-deny@0.19.0
      - run: cargo deny --locked check advisories

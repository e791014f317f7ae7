# Builds the archive, the Debian package and the image of a tag, and attaches them to a draft release.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  ci:
    uses: ./.github/workflows/ci.yml
  build:
    strategy:
      matrix:
        include:
          # The packages need the C library of this system, or a newer one.
          - { architecture: amd64, runner: ubuntu-22.04 }
          - { architecture: arm64, runner: ubuntu-22.04-arm }
    runs-on: ${{ matrix.runner }}
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      - run: cargo xtask dist
      - run: docker build --tag "kvfs:${GITHUB_REF_NAME#v}" .
      - name: Store a file in the image
        run: |
          docker run --detach --name kvfs "kvfs:${GITHUB_REF_NAME#v}"
          docker exec kvfs kvfs ready --wait 60s
          docker exec kvfs kvfs put /usr/bin/kvfs check/kvfs
      - run: docker save "kvfs:${GITHUB_REF_NAME#v}" | gzip > "target/dist/kvfs-image-$ARCHITECTURE.tar.gz"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.architecture }}
          path: |
            target/dist/*.tar.gz
            target/dist/*.deb
  publish:
    needs: [ci, build]
    runs-on: ubuntu-22.04
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: sha256sum -- *.tar.gz *.deb > SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft ./*

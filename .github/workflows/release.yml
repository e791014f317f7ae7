# Builds and tests the packages and images of a tag. If all checks pass, it pushes the images and the
# chart to the container registry of the repository, and attaches all files to a draft release.
# A run that is started by hand builds and tests the same, and publishes nothing.
#
# To upload the wheels to PyPI too, add this workflow with the environment `pypi` as a trusted
# publisher there, and set the variable PUBLISH_TO_PYPI of the repository to `true`.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: "1.95"
  CARGO_INCREMENTAL: "0"
defaults:
  run:
    # Naming the shell turns on pipefail.
    shell: bash
jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      version: ${{ steps.compare.outputs.version }}
      latest: ${{ steps.compare.outputs.latest }}
    steps:
      - uses: actions/checkout@v4
        with:
          # This fetches the other tags.
          fetch-depth: 0
          persist-credentials: false
      - name: Compare the tag with the versions of the program and the chart
        id: compare
        run: |
          version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
          if [[ $GITHUB_REF_TYPE == tag && $GITHUB_REF_NAME != "v$version" ]]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but Cargo.toml has the version $version."
            exit 1
          fi
          for field in version appVersion; do
            if ! grep --quiet --line-regexp --fixed-strings "$field: $version" packaging/helm/kvfs/Chart.yaml; then
              echo "::error::The $field of the chart is not $version."
              exit 1
            fi
          done
          echo "version=$version" >> "$GITHUB_OUTPUT"

          # A prerelease, or a fix for an older release, does not move `latest` and `minio`.
          newest=$(git tag --list 'v*' --sort=version:refname | sed '/-/d' | tail -n 1)
          if [[ $newest == "v$version" ]]; then
            echo "latest=true" >> "$GITHUB_OUTPUT"
          fi

  ci:
    needs: version
    uses: ./.github/workflows/ci.yml

  unit-tests-arm64:
    needs: version
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/unit-tests

  packages:
    needs: version
    strategy:
      matrix:
        include:
          - { architecture: x86_64, runner: ubuntu-24.04 }
          - { architecture: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    env:
      # The binary runs with the glibc of this base, or a newer one.
      PLATFORM: manylinux_2_28_${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Build the binary on an old base
        run: |
          docker run --rm --user "$(id -u):$(id -g)" \
            --volume "$(rustc --print sysroot):/rust:ro" --volume "$PWD:/source" --workdir /source \
            --env CARGO_HOME=/tmp/cargo "quay.io/pypa/$PLATFORM" \
            sh -c 'PATH=/rust/bin:$PATH cargo build --profile dist --locked -p kvfs'
      # The base has no dpkg-deb, so the runner packs the binary.
      - run: KVFS_BIN=target/dist/kvfs cargo xtask dist
      - run: KVFS=target/dist/kvfs MANUAL=docs python3 crates/kvfs/tests/scripts/programs/installed_wheel.py target/dist
      - name: Check the metadata of the wheel
        run: pipx run twine check --strict target/dist/*.whl
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.architecture }}
          if-no-files-found: error
          path: |
            target/dist/*.tar.gz
            target/dist/*.deb
            target/dist/*.whl

  images:
    needs: version
    strategy:
      matrix:
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Build both images
        run: |
          # The label links the images to the repository.
          label="org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
          docker build --label "$label" --tag "kvfs:$VERSION" .
          docker build --label "$label" --tag "kvfs:$VERSION-minio" --target minio .
      - name: Store and read a file with each image
        run: |
          s3() {
            curl --fail --silent --show-error --aws-sigv4 aws:amz:us-east-1:s3 --user test:test-secret \
              --header "x-amz-content-sha256: UNSIGNED-PAYLOAD" "$@"
          }
          for tag in "$VERSION" "$VERSION-minio"; do
            docker run --detach --name store --publish 127.0.0.1:9000:9000 \
              --env MINIO_ROOT_USER=test --env MINIO_ROOT_PASSWORD=test-secret "kvfs:$tag" server /data
            s3 --retry 60 --retry-delay 1 --retry-all-errors --request PUT http://127.0.0.1:9000/check
            s3 --upload-file LICENSE http://127.0.0.1:9000/check/file
            s3 http://127.0.0.1:9000/check/file | cmp - LICENSE
            docker rm --force --volumes store
          done
      - run: docker save "kvfs:$VERSION" "kvfs:$VERSION-minio" | gzip > "kvfs-image-$ARCHITECTURE.tar.gz"
      - uses: actions/upload-artifact@v4
        with:
          name: images-${{ matrix.architecture }}
          if-no-files-found: error
          path: kvfs-image-*.tar.gz

  # Only the jobs below can publish, and they compile nothing. `draft` and `pypi` follow this one.
  registry:
    if: github.event_name == 'push'
    needs: [version, ci, unit-tests-arm64, packages, images]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
      packages: write
    env:
      VERSION: ${{ needs.version.outputs.version }}
      LATEST: ${{ needs.version.outputs.latest }}
    steps:
      - uses: actions/checkout@v4
        with:
          sparse-checkout: packaging/helm
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: images-*
          merge-multiple: true
      - name: Pack the chart, with the image of this repository as its default
        run: |
          # A registry allows no capital letters.
          image="ghcr.io/${GITHUB_REPOSITORY,,}"
          echo "IMAGE=$image" >> "$GITHUB_ENV"
          sed --in-place "s|^  repository: kvfs$|  repository: $image|" packaging/helm/kvfs/values.yaml
          grep --fixed-strings "repository: $image" packaging/helm/kvfs/values.yaml
          helm package packaging/helm/kvfs
      - name: Log in
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
      - name: Push both images, each with one manifest for both architectures
        run: |
          for architecture in amd64 arm64; do
            docker load --input "kvfs-image-$architecture.tar.gz"
            for tag in "$VERSION" "$VERSION-minio"; do
              docker tag "kvfs:$tag" "$IMAGE:$tag-$architecture"
              docker push "$IMAGE:$tag-$architecture"
            done
          done
          for tag in "$VERSION" "$VERSION-minio"; do
            docker buildx imagetools create --tag "$IMAGE:$tag" "$IMAGE:$tag-amd64" "$IMAGE:$tag-arm64"
          done
          if [[ $LATEST == true ]]; then
            docker buildx imagetools create --tag "$IMAGE:latest" "$IMAGE:$VERSION"
            docker buildx imagetools create --tag "$IMAGE:minio" "$IMAGE:$VERSION-minio"
          fi
      - run: helm push "kvfs-$VERSION.tgz" "oci://$IMAGE/charts"

  draft:
    needs: registry
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: sha256sum -- *.tar.gz *.deb *.whl > SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag ./*
        env:
          GH_TOKEN: ${{ github.token }}

  # An upload to PyPI can never be replaced, so it comes last.
  pypi:
    if: vars.PUBLISH_TO_PYPI == 'true'
    needs: draft
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: pypi
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          pattern: packages-*
          merge-multiple: true
      - run: mkdir dist && mv -- *.whl dist
      - uses: pypa/gh-action-pypi-publish@release/v1

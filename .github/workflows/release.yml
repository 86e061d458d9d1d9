# Checked with actionlint; it has not run on GitHub.
name: Release
on:
  push:
    tags: [v*]
permissions:
  contents: read
jobs:
  build:
    timeout-minutes: 360
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      # Tests and buildah create namespaces.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # Earlier releases are built from their commits.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: .ci/run
      - run: make tools
      - run: make appliance
      - run: make image MACHINE=aarch64
      # Last, because its checksums cover the files above.
      - run: make dist
      - run: make docs
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist
          if-no-files-found: error
      - uses: actions/upload-pages-artifact@v4
        with:
          path: target/docs
  # `make test` in the job above opens the stored data of earlier releases; `cloud-slow` and `gateway-slow` open the rest.
  checks:
    timeout-minutes: 360
    strategy:
      matrix:
        parts:
          - semver sdk-by-git mixed-versions
          - cloud-slow
          - gateway-slow
          - packages debian-13
          - playbook
          - sealed-host
          - fips
    runs-on: ubuntu-24.04
    container:
      image: rust:1.95-bookworm
      # Tests create namespaces and boot systems with systemd.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # Earlier releases are built from their commits.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: make test-all PARTS='${{ matrix.parts }}' REUSE=none
  draft:
    needs: [build, checks]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          name: dist
          path: target/dist
      - run: make draft-release TAG="$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
  site:
    needs: [build, checks]
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      id-token: write
    environment: github-pages
    steps:
      - uses: actions/deploy-pages@v4

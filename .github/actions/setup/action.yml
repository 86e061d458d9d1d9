name: Set up the container
description: Installs micromamba, restores the compiled tools and Cargo's builds, and lets Git use the checkout. The make targets install the rest.
runs:
  using: composite
  steps:
    # The checkout belongs to the runner's user, and the container runs as root.
    - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - uses: actions/cache@v4
      with:
        path: ~/.cache/casemate
        key: tools-${{ github.job }}-${{ strategy.job-index }}-${{ hashFiles('tests/support/stages', 'tests/repository/semver') }}
    # It keeps the compiled dependencies, under a key of the compiler and the manifests. A pull request reads those of `main`.
    - uses: Swatinem/rust-cache@v2
      with:
        key: ${{ github.workflow }}-${{ strategy.job-index }}
        save-if: ${{ github.ref == 'refs/heads/main' }}

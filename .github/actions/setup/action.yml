name: Set up the container
description: Installs micromamba, restores the compiled tools, and lets Git use the checkout. The make targets install the rest.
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

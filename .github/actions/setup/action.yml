name: Set up
description: Installs Python and micromamba. The make targets install everything else.
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none

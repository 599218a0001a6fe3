name: Set up
description: Prepares a Debian container for the scripts, which install everything else.
runs:
  using: composite
  steps:
    - uses: actions/setup-node@v4
      with: { node-version: 26 }
    - uses: actions/setup-python@v5
      with: { python-version-file: .python-version }
    - uses: actions/setup-go@v5
      with: { go-version: "1.27", cache: false }
    - uses: mamba-org/setup-micromamba@v2
      with: { init-shell: none }
    - shell: bash
      run: |
        git config --global --add safe.directory '*'
        apt-get update -qq
        apt-get install -y -qq --no-install-recommends jq procps python3-venv systemd
        .ci/run toolchain programs

name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container: { image: "rust:1-bookworm", options: --privileged --init }
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag is the version
        run: grep -xF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: ./.github/actions/setup
      - name: Write the signing key
        env:
          RELEASE_KEY: ${{ secrets.RELEASE_KEY }}
        run: umask 077 && printf %s "$RELEASE_KEY" >"$RUNNER_TEMP/key"
      - run: |
          [ ! -s "$RUNNER_TEMP/key" ] || set -- --key "$RUNNER_TEMP/key"
          deploy/release --arch amd64 --arch arm64 "$@"
      - uses: actions/upload-artifact@v4
        with: { name: release, path: target/artifacts }
  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with: { name: release }
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --draft --notes "See CHANGELOG.md." ./*

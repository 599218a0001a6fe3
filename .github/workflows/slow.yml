name: Slow tests
on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: echo "steps=$(.ci/slow --list | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"
  step:
    needs: list
    name: ${{ matrix.step }}
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container: { image: "rust:1-bookworm", options: --privileged --init }
    steps:
      # Earlier releases are built from the history.
      - uses: actions/checkout@v4
        with: { fetch-depth: 0 }
      - uses: ./.github/actions/setup
      - run: .ci/slow ${{ matrix.step }}
      - uses: actions/upload-artifact@v4
        if: ${{ !cancelled() }}
        with:
          name: ${{ matrix.step }}
          path: target/ci/slow
          overwrite: true
  summary:
    needs: step
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: { path: target/ci/slow, merge-multiple: true }
      - shell: bash
        run: .ci/slow --summary | sed 's/^/    /' | tee "$GITHUB_STEP_SUMMARY"

name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true
jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v4
      # The setup of every job runs the steps `toolchain` and `programs`.
      - id: list
        run: |
          steps=$(.ci/run --list | jq -Rnc '[inputs] - ["toolchain", "programs"]')
          echo "steps=$steps" >>"$GITHUB_OUTPUT"
  step:
    needs: list
    name: ${{ matrix.step }}
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests need Debian, and create namespaces and containers.
    container: { image: "rust:1-bookworm", options: --privileged --init }
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
      - run: .ci/run ${{ matrix.step }}
  # One result for branch protection.
  linux:
    needs: step
    if: ${{ always() }}
    runs-on: ubuntu-24.04
    steps:
      - run: test "$RESULT" = success
        env: { RESULT: "${{ needs.step.result }}" }
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: tests/macos

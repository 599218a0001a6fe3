# shellcheck shell=bash
# The Cargo commands that .ci/quick and .ci/run have in common, so that they share one build.

format() {
    cargo fmt --all --check
    cargo fmt --manifest-path tests/fuzz/Cargo.toml --check
}

# Every step that needs a binary calls this, so that it can run alone.
build() { # [CARGO-ARGUMENT...]
    # runs clippy while building the tests, which saves the three minutes of a separate pass
    CLIPPY_ARGS=-Dwarnings__CLIPPY_HACKERY__
    RUSTC_WORKSPACE_WRAPPER=$(rustup which clippy-driver 2>/dev/null || command -v clippy-driver)
    export CLIPPY_ARGS RUSTC_WORKSPACE_WRAPPER
    cargo test --locked --workspace --no-run "$@"
}

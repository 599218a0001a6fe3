# shellcheck shell=bash disable=SC2154
# Profile-guided optimization: builds an instrumented binary, runs tests/bench/train with it, and
# builds again with the recorded profile. Sourced after architectures.sh.

profiles=$target/pgo

llvm_profdata() { "$(rustc --print target-libdir)/../bin/llvm-profdata" "$@"; }

# Installs what the training needs, as far as this user may. Fails if something is still missing.
can_train() {
    local program missing=()
    llvm_profdata --version >/dev/null 2>&1 || rustup component add llvm-tools >&2 ||
        missing+=(llvm-profdata)
    if [ "$(id -u)" -eq 0 ] && command -v apt-get >/dev/null; then
        # RUNLEVEL=1 keeps nginx from starting
        RUNLEVEL=1 install_packages nginx-light nghttp2-client openssl >&2
    fi
    for program in nginx h2load openssl; do
        PATH=$PATH:/usr/sbin command -v "$program" >/dev/null || missing+=("$program")
    done
    python3 -c 'import sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null ||
        missing+=(python3.15)
    [ ${#missing[@]} -gt 0 ] || return 0
    echo "profile-guided optimization needs these programs: ${missing[*]}" >&2
    return 1
}

# Prints the profile's path. It has the binary's hash, so only a changed binary is trained again.
record_profile() {
    local instrumented profile
    instrumented=$(
        target=$profiles/instrumented only_program=causeway \
            build "$own" release "-Cprofile-generate=$profiles/counts"
    )
    profile=$profiles/$(sha256sum "$instrumented/causeway" | cut -c 1-16).profdata
    if [ ! -e "$profile" ]; then
        # Builds with an older profile are obsolete.
        rm -rf "$profiles/counts" "$profiles/optimized" "$profiles"/*.profdata
        env -u LLVM_PROFILE_FILE tests/bench/train "$instrumented/causeway" >&2
        llvm_profdata merge -o "$profiles/merged" "$profiles/counts"
        mv "$profiles/merged" "$profile"
    fi
    echo "$profile"
}

build_with_profile() ( # [--keep]: prints the directory with the binaries
    local profile
    mkdir -p "$profiles"
    exec 9>"$profiles/lock"
    flock -n 9 || { echo "waiting for another build in $profiles" >&2; flock 9; }
    profile=$(find "$profiles" -maxdepth 1 -name '*.profdata')
    if [ "${1:-}" != --keep ] || [ -z "$profile" ]; then profile=$(record_profile); fi
    target=$profiles/optimized build "$own" release "-Cprofile-use=$profile"
)

# The binaries of a release. Those for another architecture cannot run here, so they get no profile.
build_shipped() { # ARCH: prints the directory with the binaries
    if [ "$1" = "$own" ] && can_train; then
        build_with_profile
    else
        echo "building for $1 without profile-guided optimization" >&2
        build "$1" release
    fi
}

# shellcheck shell=bash disable=SC2034
# Builds the binaries for amd64 and arm64. Sourced by the scripts of this directory, in the root of
# the repository.

# A failed build inside $(...) must stop the script, or it would use an older binary.
shopt -s inherit_errexit

# The C library of Oracle Linux 8.
oldest_glibc=2.28
programs=(causeway causeway-controller)
own=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
# File times are part of archives, so use the time of the last commit.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || echo 0)}

fail() { echo "deploy/${0##*/}: $*" >&2; exit 1; }
usage() { sed -n 's/^#   //p' "deploy/${0##*/}" >&2; exit 2; }

install_packages() { # PACKAGE...
    local missing=() package
    for package; do dpkg -s "$package" >/dev/null 2>&1 || missing+=("$package"); done
    [ ${#missing[@]} -gt 0 ] || return 0
    [ "$(id -u)" -eq 0 ] || fail "install ${missing[*]}"
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
        "${missing[@]}" >/dev/null
}

check_arch() { # ARCH
    [[ $1 == amd64 || $1 == arm64 ]] || fail "unsupported architecture $1: use amd64 or arm64"
}

gnu() { # ARCH: prints its GNU triple
    case $1 in
        amd64) echo x86_64-linux-gnu ;;
        arm64) echo aarch64-linux-gnu ;;
    esac
}

# Selects a C compiler and linker with the headers and libraries of $oldest_glibc.
use_portable_compiler() { # ARCH RUST-TRIPLE
    local platform=linux-64 gcc=16 bin tools
    # The latest releases that can be installed for each platform.
    [ "$1" = amd64 ] || platform=linux-aarch64 gcc=15
    bin=$(deploy/tools "gcc-$1" "gcc_impl_$platform=$gcc" "sysroot_$platform=$oldest_glibc")
    tools=$bin/${2/unknown/conda}
    # This compiler would add its own directory to the library search path of every binary.
    find "$bin/../lib/gcc" -name '*specs' -exec sed -i 's/%{!static:-rpath [^}]*}//' {} +
    export "CC_${2//-/_}=$tools-gcc" "AR_${2//-/_}=$tools-ar"
    export "CARGO_TARGET_$(tr a-z- A-Z_ <<<"$2")_LINKER=$tools-gcc"
}

# Always selects both packages, because another selection would change the features of dependencies.
# If $only_program is set, it builds only that binary.
build() ( # ARCH PROFILE [RUSTC-FLAG...]: prints the directory with the binaries
    local arch=$1 profile=$2 triple flags flag
    check_arch "$arch"
    triple=$(gnu "$arch")
    triple=${triple/-/-unknown-}
    [ "$arch" = "$own" ] || rustup target add "$triple" >&2
    if command -v micromamba >/dev/null; then
        use_portable_compiler "$arch" "$triple"
    else
        echo "micromamba not found: the binaries will need the glibc of this machine" >&2
        if [ "$arch" != "$own" ]; then
            install_packages "gcc-$(gnu "$arch" | tr _ -)" "libc6-dev-$arch-cross" >&2
            export "CARGO_TARGET_$(tr a-z- A-Z_ <<<"$triple")_LINKER=$(gnu "$arch")-gcc"
        fi
    fi
    # Keep the paths of this machine out of the binary. Cargo's separator allows spaces in them.
    flags="--remap-path-prefix=$PWD=/causeway"$'\x1f'
    flags+="--remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=/cargo"
    for flag in "${@:3}" ${RUSTFLAGS:-}; do flags+=$'\x1f'$flag; done
    CARGO_ENCODED_RUSTFLAGS=$flags cargo build --locked --profile "$profile" --target "$triple" \
        --target-dir "$target" "${programs[@]/#/--package=}" \
        ${only_program:+"--bin=$only_program"} >&2
    echo "$target/$triple/${profile/#dev/debug}"
)

needed_glibc() { # FILE: prints the version that it needs, at least $oldest_glibc
    { echo "$oldest_glibc"; readelf -V "$1" | sed -n 's/.*Name: GLIBC_\([0-9.]\+\).*/\1/p'; } |
        sort -V | tail -n 1
}

reproducible_tar() { # TAR-ARGUMENT...
    tar --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner \
        --format=gnu "$@"
}

strip_for() { # ARCH FILE
    if [ "$1" = "$own" ]; then
        strip "$2"
    else
        install_packages "binutils-$(gnu "$1" | tr _ -)"
        "$(gnu "$1")-strip" "$2"
    fi
}

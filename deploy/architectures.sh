# shellcheck shell=bash disable=SC2154
# Builds for amd64 and arm64 on either architecture. Sourced by deploy/image and deploy/packages,
# which set $own (the architecture of this machine) and $target, and define `fail`.

install() { # PACKAGE...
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

build() { # ARCH PROFILE CRATE...: prints the directory with the binaries
    local arch=$1 profile=$2 triple flags crates=() crate
    shift 2
    for crate; do crates+=(-p "$crate"); done
    triple=$(gnu "$arch")
    triple=${triple/-/-unknown-}
    if [ "$arch" != "$own" ]; then
        install "gcc-$(gnu "$arch" | tr _ -)" "libc6-dev-$arch-cross" >&2
        rustup target add "$triple" >&2
        export "CARGO_TARGET_$(tr a-z- A-Z_ <<<"$triple")_LINKER=$(gnu "$arch")-gcc"
    fi
    # Keep the paths of this machine out of the binary.
    flags="--remap-path-prefix=$PWD=/causeway"$'\x1f'
    flags+="--remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=/cargo"
    CARGO_ENCODED_RUSTFLAGS=$flags cargo build --locked --profile "$profile" --target "$triple" \
        "${crates[@]}" >&2
    echo "$target/$triple/$profile"
}

strip_for() { # ARCH FILE
    if [ "$1" = "$own" ]; then
        strip "$2"
    else
        install "binutils-$(gnu "$1" | tr _ -)"
        "$(gnu "$1")-strip" "$2"
    fi
}

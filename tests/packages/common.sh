# Functions for the scripts in this directory that run on the host. Sourcing this file changes to
# the root of the repository.
# shellcheck shell=bash

cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit
exec </dev/null

fail() { echo "tests/packages/${0##*/}: $*" >&2; exit 1; }

# Sets $work and $log. The directory is kept if the script fails.
create_work_directory() {
    [ "$(id -u)" -eq 0 ] || fail "must be run as root"
    # /tmp may be in memory, and the systems are large
    work=$(mktemp -d "/var/tmp/causeway-${0##*/}.XXXXXX")
    log=$work/log
    : >"$log"
    trap clean_up EXIT
}

clean_up() {
    local status=$?
    findmnt -rno TARGET | grep "^$work/" | sort -r | xargs -r umount -l || true
    if [ "$status" -eq 0 ]; then
        rm -rf --one-file-system "$work"
    else
        echo "FAILED: the files and logs are kept in $work" >&2
    fi
}

install_packages() { # PACKAGE...
    local missing=() package
    for package; do dpkg -s "$package" >/dev/null 2>&1 || missing+=("$package"); done
    [ ${#missing[@]} -gt 0 ] || return 0
    apt-get update -qq
    RUNLEVEL=1 DEBIAN_FRONTEND=noninteractive \
        apt-get install -y -qq --no-install-recommends "${missing[@]}" >>"$log"
}

# Creates a minimal Debian 12.
create_system() { # SYSTEM [MMDEBSTRAP-OPTION...]
    install_packages mmdebstrap
    mmdebstrap --quiet --variant=minbase "${@:2}" bookworm "$1" >>"$log" 2>&1
}

# Boots SYSTEM in a container without a network, runs a script of this directory in it, and shuts
# it down.
boot_and_run() { # SYSTEM SCRIPT [ARGUMENT...]
    local system=$1
    install_packages systemd-container
    install -t "$system/usr/local/bin" "tests/packages/$2" tests/packages/checks.sh
    cat >"$system/etc/systemd/system/checks.service" <<UNIT
[Unit]
After=multi-user.target
[Service]
Type=oneshot
ExecStart=/usr/local/bin/${*:2}
ExecStartPost=touch /passed
ExecStopPost=-systemctl stop causeway-*
ExecStopPost=systemctl --force poweroff
# without this, systemd waits 90 s for the servers that the script has started
KillMode=process
StandardOutput=file:/checks.log
[Install]
WantedBy=multi-user.target
UNIT
    chroot "$system" systemctl enable checks >>"$log" 2>&1
    rm -f "$system/passed" "$system/checks.log"
    SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=0 timeout 300 systemd-nspawn --quiet --register=no \
        --keep-unit --private-network --boot --directory "$system" >>"$log" 2>&1 || true
    [ -e "$system/checks.log" ] || fail "the container did not boot: $(tail -n 5 "$log")"
    cat "$system/checks.log"
    [ -e "$system/passed" ] || fail "${*:2} failed"
}

# Functions for the *-checks scripts, which run in a booted container.
# shellcheck shell=bash

# The scripts change the system that they run on.
if ! systemd-detect-virt --container --quiet || [ "${0%/*}" != /usr/local/bin ]; then
    echo "${0##*/} must be started by tests/packages/run, in its container" >&2
    exit 1
fi

fail() {
    echo "FAILED: $*"
    journalctl --no-pager --lines 40
    exit 1
}

wait_until() { # WHAT COMMAND...
    local deadline=$((SECONDS + 60))
    until "${@:2}" >/dev/null 2>&1; do
        [ $SECONDS -lt $deadline ] || fail "timed out: $1"
        sleep 0.2
    done
}

property() { systemctl show --value --property "$2" "$1"; } # UNIT NAME
cli() { causeway "$@" --credential /var/lib/causeway/.config/causeway/contexts/iad.toml; }

configure_gateway() {
    cat >/etc/causeway/gateway.toml <<TOML
cluster = "iad"
region = "us-ashburn-1"
zone = "ad-1"
data-dir = "/var/lib/causeway"
listen = ["127.0.0.1:7443"]
admin = "127.0.0.1:7444"
TOML
}

configure_sidecar() { # NAME SETTING TOKEN-FLAG...
    local file=/etc/causeway/sidecar-$1
    cli token create "${@:3}" >"$file.token" 2>/dev/null
    cat >"$file.toml" <<TOML
token-file = "$file.token"
state-dir = "/var/lib/causeway-sidecar/$1"
overlay = "127.0.0.1:0"
$2
TOML
    chgrp causeway-sidecar "$file".*
    chmod 640 "$file".*
}

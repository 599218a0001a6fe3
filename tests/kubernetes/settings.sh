# shellcheck shell=bash disable=SC2034
# Settings shared by these scripts. A Kubernetes cluster has the same name as its mesh cluster, and
# a number that determines its addresses.
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../.." && pwd)
# Holds Kubernetes, the images and the files of running clusters: several GB.
work=${CAUSEWAY_KUBERNETES_DIR:-$root/target/kubernetes}
names=(phx iad lhr)
# The clusters' address families. The first one is preferred.
case ${FAMILY:=ipv4} in
    ipv4) families=(4) ;;
    dual) families=(4 6) ;;
    ipv6) families=(6) ;;
    *) echo "invalid FAMILY $FAMILY: expected ipv4, dual or ipv6" >&2; exit 2 ;;
esac
export FAMILY
release=${KUBERNETES_RELEASE:-1.34.3}
export PATH=$work/tools/bin:$PATH

fail() { echo "${0##*/}: $*" >&2; exit 1; }

# Sets the variables that describe the cluster NAME.
select_cluster() { # NAME
    local index family
    cluster=$1
    for index in "${!names[@]}"; do
        [ "${names[$index]}" = "$cluster" ] || continue
        number=$((index + 1))
        state=$work/clusters/$cluster
        # One entry per family: the whole cluster, its node, its pods and its Services. These
        # addresses exist only inside the clusters.
        networks=() nodes=() pods=() services=()
        for family in "${families[@]}"; do
            if [ "$family" = 4 ]; then
                networks+=("10.11$number.0.0/16") nodes+=("10.11$number.0.1")
                pods+=("10.11$number.16.0/20") services+=("10.11$number.32.0/20")
            else
                networks+=("fd11:$number::/32") nodes+=("fd11:$number::1")
                pods+=("fd11:$number:1::/64") services+=("fd11:$number:2::/112")
            fi
        done
        node=${nodes[0]}
        # The API server has the first Service address.
        api_service=${services[0]%/*}
        api_service=${api_service%0}1
        # The API server's port, on the loopback of both the host and the node.
        port=1654$number
        return
    done
    fail "unknown cluster $cluster, expected one of: ${names[*]}"
}

join_with() { # SEPARATOR WORD...
    local IFS=$1
    echo "${*:2}"
}

# Prints the ID of the init process of the cluster NAME. Fails if the cluster is not running.
init_pid() { # NAME
    local pid started
    read -r pid started 2>/dev/null <"$work/clusters/$1/holder" || return 1
    [ "$(awk '{print $22}' "/proc/$pid/stat" 2>/dev/null)" = "$started" ] && echo "$pid"
}

# shellcheck shell=bash disable=SC2154
# The test of gateway.exposure.type. `run` sources it.

# Calls work both ways with each type. The router of phx passes only what the type needs, and acts
# as NAT or load balancer.
exposure() {
    local type index
    if [ "${NODES:-3}" -lt 3 ] || [ "$FAMILY" != ipv4 ]; then
        echo "    skipped: it needs three nodes and IPv4"
        return
    fi
    router() { "$here/cluster" in phx nft "$@"; }
    reset_router() {
        router 'table ip exposure; delete table ip exposure; table ip exposure {
            chain arriving { type nat hook prerouting priority -100; }
            chain leaving { type nat hook postrouting priority 100; }
            chain firewall { type filter hook forward priority 0; }
        }'
    }
    rule() { router "add rule ip exposure $*"; }
    drop_new() { rule firewall "$* ct direction original drop"; }
    expose() { # TYPE
        helm --kube-context phx upgrade causeway "$chart" -n causeway-system \
            --reset-then-reuse-values --set "gateway.exposure.type=$1" \
            --set gateway.exposure.externalTrafficPolicy=Cluster >>"$log"
    }
    create_load_balancer() { # SERVICE ADDRESS
        local port
        port=$(phx -n causeway-system get service "$1" -o jsonpath='{.spec.ports[0].nodePort}')
        rule arriving "ip daddr $2 udp dport 7443 dnat to 10.111.0.11:$port"
        phx -n causeway-system patch service "$1" --subresource=status --type=merge \
            -p "{\"status\":{\"loadBalancer\":{\"ingress\":[{\"ip\":\"$2\"}]}}}" >>"$log"
    }
    both_ways() {
        call_orders && phx -n shop exec deploy/client -c app -- \
            curl -sf -m 5 http://orders.back.svc.clusterset.local/
    }
    all_over_udp() {
        causeway link show phx --kube-context iad -o json |
            jq -e '.state == "up" and [.gateways[].transport] == ["udp", "udp", "udp"]'
    }
    iad create namespace back >>"$log"
    iad label namespace back causeway.mesh/inject=enabled >>"$log"
    iad -n back apply -f "$here/shop.yaml" >>"$log"
    printf '%s\n' 'apiVersion: multicluster.x-k8s.io/v1alpha1' 'kind: ServiceExport' \
        'metadata: { name: orders, namespace: back }' | iad apply -f - >>"$log"
    for type in None HostPort LoadBalancer; do
        reset_router
        expose "$type"
        case $type in
            None) rule leaving 'oifname "to-iad" snat to 10.111.0.1 fully-random' ;;
            LoadBalancer)
                for index in 0 1 2; do
                    create_load_balancer "causeway-gateway-$index" "10.111.200.1$index"
                done
                ;;
        esac
        wait_ready phx causeway-system statefulset/causeway-gateway
        case $type in
            None) drop_new 'iifname "to-iad"' ;;
            HostPort) drop_new 'iifname "to-iad" ip daddr != 10.111.0.0/24' ;;
            LoadBalancer) drop_new 'iifname "to-iad" ct original ip daddr != 10.111.200.0/24' ;;
        esac
        [ "$type" = None ] || drop_new 'oifname "to-iad"'
        rule firewall 'iifname "to-iad" meta l4proto tcp drop'
        until_true 30 "calls in both directions with $type" both_ways
        for index in {1..10}; do both_ways >>"$log"; done
        until_true 30 "UDP to every gateway with $type" all_over_udp
        echo "    $type: $index calls in each direction, over UDP"
    done
    router delete table ip exposure
    expose NodePort
    wait_ready phx causeway-system statefulset/causeway-gateway
    iad delete namespace back >>"$log"
}

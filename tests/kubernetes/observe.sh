# shellcheck shell=bash disable=SC2154
# The test of observability, sourced by `run`.

# A pod's annotations configure its telemetry, and the commands work through kubectl.
observe() {
    local url dashboard status=0 cookies=$work/cookies
    iad -n shop run observed --image=localhost/causeway-test:1 \
        --annotations=causeway.mesh/metrics-naming=istio \
        --annotations=causeway.mesh/access-log-format=combined \
        --command -- /bin/sleep infinity >>"$log"
    iad -n shop wait --for=condition=Ready pod/observed --timeout=60s >>"$log"
    in_pod() { iad -n shop exec observed -c observed -- "$@"; }
    until_true 20 "a response" in_pod curl -sf -m 5 http://orders.shop.svc.clusterset.local/
    in_pod curl -sf http://127.0.0.1:7446/metrics |
        grep '^istio_requests_total.*response_code="200"' >>"$log"
    is_logged() { iad -n shop logs observed -c causeway | grep '"GET / HTTP/1.1" 200'; }
    until_true 10 "a line in the combined format" is_logged
    has_caller() { causeway edges --kube-context phx | grep 'default.shop.*iad.*orders.shop'; }
    until_true 20 "phx names the caller in iad" has_caller
    causeway trace-path default.shop orders.shop --kube-context iad >>"$log"
    causeway diagnose --kube-context phx >>"$log"

    : >"$work/dashboard"
    causeway dashboard --kube-context iad --no-open >"$work/dashboard" 2>>"$log" &
    dashboard=$!
    shows_orders() {
        url=$(grep '^http' "$work/dashboard") && curl -sfL -c "$cookies" "$url" | grep app.js &&
            curl -sf -b "$cookies" "${url%%/\?*}/v1/stats" | grep '"orders.shop"'
    }
    until_true 30 "the dashboard has the service" shows_orders || status=$?
    kill "$dashboard"
    iad -n shop delete pod observed --grace-period=1 >>"$log"
    return "$status"
}

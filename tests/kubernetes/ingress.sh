# shellcheck shell=bash disable=SC2154
# Tests of Gateways and egress policies in the cluster iad. Sourced by `run`.

on_node() { "$here/cluster" in iad "$@"; }

# The test clusters have no load balancers.
enable_ingress() {
    kubectl config use-context iad >>"$log"
    iad apply --server-side -f "$("$here/gateway-api")" >>"$log"
    from_docs docs/kubernetes-ingress.md enable \
        's/enabled=true/&,ingress.service.type=ClusterIP,ingress.shutdownDelaySeconds=5/'
    wait_ready iad causeway-system statefulset/causeway-gateway
}

# Writes a new certificate to tls.crt and to a Secret.
certify() { # NAMESPACE SECRET HOST
    openssl req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -subj "/CN=$3" \
        -addext "subjectAltName=DNS:$3" 2>>"$log"
    iad -n "$1" create secret tls "$2" --cert tls.crt --key tls.key --dry-run=client -o yaml |
        iad apply -f - >>"$log"
}

gateway_address() { # NAMESPACE
    iad -n "$1" wait --for=condition=Programmed gateway/public --timeout=90s >>"$log"
    url_host "$(iad -n "$1" get gateway public -o jsonpath='{.status.addresses[0].value}')"
}

# Calls the Gateway at $address.
from_outside() { # CURL-ARGUMENT...
    on_node curl -s -m 10 --noproxy '*' --cacert "$PWD/tls.crt" --connect-to "::$address:" "$@"
}

prints() { # PATTERN COMMAND...
    local output
    output=$("${@:2}" 2>&1) || true
    grep -qE "$1" <<<"$output" || { echo "${*:2}: expected $1, got: $output" >&2; return 1; }
}

# The documented Gateway, whose backend is in the other cluster. Sets $address.
create_gateway() {
    enable_ingress
    certify shop shop-tls shop.example.com
    sed -n '/^```yaml/,/^```/{/^```$/q; /^```/!p}' "$root/docs/kubernetes-ingress.md" >gateway.yaml
    from_docs docs/kubernetes-ingress.md create
    address=$(gateway_address shop)
    until_true 20 "a response" prints "hello from" from_outside https://shop.example.com/
}

# No request fails during route changes, a new certificate and a rollout.
ingress() {
    local address flags
    enter_directory ingress
    create_gateway
    wait_ready iad shop deploy/public-causeway
    trap 'touch stop' EXIT
    for flags in -h2 -h2=false -disable-keepalive; do
        until [ -e stop ]; do
            on_node hey -z 20s -c 3 -q 5 -t 10 "$flags" -host shop.example.com "https://$address/"
        done >"load$flags" &
    done
    on_node "$here/routes.py" "$KUBECONFIG" "$address" changes 1000
    certify shop shop-tls shop.example.com
    until_true 20 "the new certificate" from_outside -f https://shop.example.com/
    iad -n shop rollout restart deploy/public-causeway >>"$log"
    wait_ready iad shop deploy/public-causeway
    has_pods() { [ "$(iad -n shop get pods -o name | grep -c public-causeway)" -eq "$1" ]; }
    until_true 60 "the old pods are gone" has_pods 2
    touch stop
    wait
    awk '/\[200\]/ { good += $2; next } /^ *\[[0-9]+\]/ { print; bad++ }
        END { print "    " good " requests succeeded, " bad + 0 " kinds of failures"
              exit !good || bad }' load-*
    prints public-causeway causeway edges --kube-context iad
    iad delete -f gateway.yaml >>"$log"
    until_true 60 "the pods are deleted with their Gateway" has_pods 0
}

# Measures an ingress with 5,000 routes.
ingress_scale() {
    local address namespace pid
    enter_directory ingress-scale
    create_gateway
    for namespace in routes-{0,1}; do iad create namespace "$namespace" >>"$log"; done
    iad -n shop patch gateway public --type=json -p '[{ "op": "replace", "value": "All",
        "path": "/spec/listeners/0/allowedRoutes/namespaces/from" }]' >>"$log"
    on_node "$here/routes.py" "$KUBECONFIG" "$address" routes 5000
    for pid in $(pgrep -f '^/usr/bin/causeway ingress'); do
        awk '/^Pss:/ { printf "    an ingress uses %.1f MiB\n", $2 / 1024 }' \
            "/proc/$pid/smaps_rollup"
    done
    iad delete -f gateway.yaml >>"$log"
    iad delete namespace routes-{0,1} --timeout=400s >>"$log"
}

# Starts a pod that responds with its name.
run_server() { # NAMESPACE NAME
    iad -n "$1" run "$2" --image=localhost/causeway-test:1 --labels "app=reviews,version=$2" \
        --overrides '{ "spec": { "terminationGracePeriodSeconds": 1 } }' \
        -- sh -c "echo $2 >/tmp/index.html; exec httpd -f -p 8080 -h /tmp" >>"$log"
    iad -n "$1" wait --for=condition=Ready "pod/$2" --timeout=60s >>"$log"
}

pod_ip() { iad -n "$1" get pod "$2" -o jsonpath='{.status.podIP}'; }

from_pod() { iad -n books exec v1 -c v1 -- curl -s -m 10 "$@"; }

# The rules that istio.yaml has for all clients.
check_subsets() { # CLIENT URL
    local counts
    until_true 20 "the rule for a path" prints '^v3$' "$1" -H x-tester:1 "$2/beta/index.html"
    prints '^tester$' "$1" -H x-tester:1 -w '%header{x-route}' "$2/"
    [ "$("$1" -H x-tester:1 "$2/?[1-20]" | sort -u)" = v2 ]
    counts=$("$1" "$2/?[1-400]" | sort | uniq -c | xargs)
    echo "    $2: $counts"
    prints '^(2[5-9]|3[0-4])[0-9] v1 [0-9]+ v2$' echo "$counts"
}

# The other cluster reaches a server without a sidecar through an exit.
check_exit() {
    iad -n books run exit --image=localhost/causeway-test:1 \
        --overrides '{ "spec": { "terminationGracePeriodSeconds": 1 } }' --annotations \
        'causeway.mesh/config=serve = ["db.books:80=listed.example.test:8080"]' >>"$log"
    iad -n books apply -f - >>"$log" 2>&1 <<<'{ "apiVersion": "causeway.mesh/v1", "kind": "Export",
        "metadata": { "name": "db" }, "spec": { "to": ["phx"] } }'
    until_true 60 "a response through the exit" prints '^listed$' \
        phx -n shop exec deploy/client -c app -- curl -s -m 5 http://db.books.svc.clusterset.local/
}

# The converted istio.yaml does what it specifies.
istio() {
    local address name
    enter_directory istio
    enable_ingress
    for name in books istio-system; do iad create namespace "$name" >>"$log"; done
    iad label namespace books causeway.mesh/inject=enabled >>"$log"
    certify istio-system books books.example.test
    cp "$here/istio.yaml" .
    unmarked_from_docs docs/migrate.md
    from_docs docs/migrate.md apply
    from_docs docs/migrate.md strict
    tail -n 6 istio.yaml | iad apply -f - >>"$log"
    for name in listed unlisted; do
        run_server istio-system "$name"
        echo "$(pod_ip istio-system "$name") $name.example.test"
    done >hosts
    printf 'example.test {\n  bind %s\n  hosts %s\n}\n' \
        "$(sed -n 's/^nameserver //p' "$work/clusters/iad/resolv.conf")" "$PWD/hosts" \
        >>"$work/clusters/iad/Corefile"
    for name in v1 v2 v3; do run_server books "$name"; done
    address=$(gateway_address books)
    check_subsets from_outside https://books.example.test
    check_subsets from_pod http://reviews
    prints 'location: https://books.example.test/a' from_outside -i http://books.example.test/a
    prints ' 403' from_outside -i https://books.example.test/administrator
    prints ' 404' from_pod -i http://reviews/administrator
    until_true 20 "the listed host responds" prints '^listed$' from_pod listed.example.test:8080
    prints egress-denied from_pod -i unlisted.example.test:8080
    prints egress-denied from_pod -i -H host:listed.example.test unlisted.example.test:8080
    name=$(iad -n default get service kubernetes -o jsonpath='{.spec.clusterIP}')
    prints '"kind"' from_pod -k "https://$(url_host "$name")/api"
    prints '^curl: .(7|5.)' iad -n istio-system exec listed -- \
        curl -sS -m 5 "http://$(url_host "$(pod_ip books v1)"):8080"
    until_true 10 "the host is reported" prints unlisted causeway egress list --kube-context iad
    from_docs docs/egress.md propose 's/-n shop/-n books/'
    sed /dry-run/d egress.yaml | iad apply -f - >>"$log"
    until_true 10 "the proposal allows it" prints '^unlisted$' from_pod unlisted.example.test:8080
    check_exit
    iad delete -f causeway.yaml >>"$log"
    iad delete namespace books istio-system >>"$log"
}

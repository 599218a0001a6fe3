# shellcheck shell=bash disable=SC2154
# Tests that follow a procedure from the documentation and check its effect. Sourced by `run`.

# Changes to an empty directory for the files of one test.
enter_directory() { # NAME
    rm -rf "${work:?}/$1"
    mkdir -p "$work/$1"
    cd "$work/$1" || return
}

# Stops the last background process when the test ends.
stop_at_exit() {
    # shellcheck disable=SC2064
    trap "kill $! && wait $! || true" EXIT
}

# Runs the commands of a page that have no `run by` comment. tests/mesh runs them without a cluster;
# here they work on the output of a real one.
unmarked_from_docs() { # PAGE [SED-SCRIPT]
    run_commands "$(awk '
        /^```/ { inside = $0 == "```console" && !marked; next }
        inside { sub(/^\$ /, ""); print }
        { marked = /^<!-- run by / }' "$root/$1")" "${2:-}"
}

# Starts a container registry on loopback that requires TLS and the login `ana` with `secret`.
start_registry() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=registry \
        -addext subjectAltName=IP:127.0.0.1 -keyout registry.key -out registry.crt 2>>"$log"
    htpasswd -Bbn ana secret >htpasswd
    cat >registry.yaml <<EOF
version: 0.1
storage: { filesystem: { rootdirectory: $PWD/storage } }
auth: { htpasswd: { realm: test, path: htpasswd } }
http: { addr: "127.0.0.1:0", tls: { certificate: registry.crt, key: registry.key } }
EOF
    docker-registry serve registry.yaml >registry.log 2>&1 &
    stop_at_exit
    until_true 20 "the registry listens" grep 'listening on' registry.log
}

# deploy/publish pushes the image and a chart that uses it, but only after the documented login.
publish() {
    local registry version login address values=(--set cluster=phx --set region=us-phoenix-1)
    "$here/tools" skopeo=skopeo docker-registry=docker-registry htpasswd=apache2-utils
    enter_directory publish
    start_registry
    registry=$(sed -n 's/.*listening on \([0-9.:]*\).*/\1/p' registry.log)
    address="s/registry.example/$registry/g"
    version=$(helm show chart "$chart" | sed -n 's/^version: //p')
    # deploy/publish finds the image that `run` built in $CARGO_TARGET_DIR/image.
    export CARGO_TARGET_DIR=$work HOME=$PWD SSL_CERT_FILE=$PWD/registry.crt
    export REGISTRY_AUTH_FILE=$PWD/skopeo.json HELM_REGISTRY_CONFIG=$PWD/helm.json
    push() { (cd "$root" && from_docs docs/kubernetes.md publish "$address"); }
    if push; then fail "the registry accepted a push without a login"; fi
    # Both programs prompt for the user and the password, which needs a terminal.
    login=$("$root/tests/doc-commands" docs/kubernetes.md login | sed "$address")
    printf '%s\n' ana secret ana secret | timeout 60 script -qec "$login" /dev/null >>"$log"
    push
    skopeo copy --all "docker://$registry/mesh/causeway-image:$version" oci:pulled >>"$log"
    diff -r "$work/image/blobs" pulled/blobs
    helm pull "oci://$registry/mesh/causeway" >>"$log" 2>&1
    helm template causeway "causeway-$version.tgz" "${values[@]}" >pulled.yaml
    grep -F "image: \"$registry/mesh/causeway-image:$version\"" pulled.yaml >>"$log"
    helm template causeway "$chart" "${values[@]}" \
        --set "image.repository=$registry/mesh/causeway-image" | diff - pulled.yaml
}

# Pods join a gateway that runs on their node, outside Kubernetes, and call a service through it.
# They use the namespace `outside`, because the chart injects its own sidecars in `shop`.
host_gateways() {
    local address image rename=s/shop/outside/g
    local serve='echo paid >/tmp/index.html; exec httpd -f -p 8080 -h /tmp'
    enter_directory host-gateways
    kubectl config use-context iad >>"$log"
    address=$(iad get node iad -o jsonpath='{.status.addresses[0].address}')
    image=$(iad -n causeway-system get pod causeway-gateway-0 \
        -o jsonpath='{.spec.containers[0].image}')
    export CAUSEWAY_CONTEXT_DIR=$PWD/contexts here
    "$here/cluster" in iad causeway gateway --cluster phx --name host-1 --region us-phoenix-1 \
        --zone AD-1 --data-dir data --listen "$(url_host "$address"):7443" \
        --admin 127.0.0.1:7444 >gateway.log 2>&1 &
    stop_at_exit
    until_true 30 "the gateway is ready" grep 'is ready' gateway.log
    # The admin API is only reachable from the node.
    causeway() { "$here/cluster" in iad causeway "$@"; }
    export -f causeway
    mkdir -p deploy/kubernetes
    sed "$rename
        s|\( *\)image: IMAGE.*|\1image: localhost/causeway-test:1\n\1command: [sh, -c, '$serve']|" \
        "$root/deploy/kubernetes/workload.yaml" >deploy/kubernetes/workload.yaml
    iad create namespace outside >>"$log"
    from_docs docs/kubernetes-host-gateways.md issuer
    unmarked_from_docs docs/kubernetes-host-gateways.md "$rename; s|registry.example[^ ]*|$image|"
    from_docs docs/kubernetes-host-gateways.md deploy "$rename"
    wait_ready iad outside deploy/payments
    both_joined() { causeway services --context phx | grep 'payments.outside.* 2/2'; }
    until_true 20 "both pods are healthy endpoints" both_joined
    # Only the sidecar resolves this name.
    [ "$(iad -n outside exec deploy/payments -c payments -- \
        curl -sf -m 5 http://payments.outside.mesh/)" = paid ]
    iad delete namespace outside --wait=false >>"$log"
}

# Defines the Istio kinds that docs/migrate.md exports, without schemas.
define_istio_kinds() {
    local entry kind plural group
    for entry in VirtualService/virtualservices.networking \
        DestinationRule/destinationrules.networking \
        AuthorizationPolicy/authorizationpolicies.security \
        Gateway/gateways.networking ServiceEntry/serviceentries.networking \
        Sidecar/sidecars.networking PeerAuthentication/peerauthentications.security \
        EnvoyFilter/envoyfilters.networking WasmPlugin/wasmplugins.extensions \
        RequestAuthentication/requestauthentications.security; do
        IFS=/. read -r kind plural group <<<"$entry"
        cat <<EOF
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: $plural.$group.istio.io }
spec:
  group: $group.istio.io
  scope: Namespaced
  names: { kind: $kind, plural: $plural }
  versions:
    - name: v1
      served: true
      storage: true
      schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } }
EOF
    done >definitions.yaml
    iad apply -f definitions.yaml >>"$log"
    iad wait --for=condition=Established -f definitions.yaml --timeout=30s >>"$log"
}

# Starts a pod without a sidecar that keeps calling the Service that is being migrated.
start_old_client() { # NAME PATH
    iad -n old-mesh run "$1" --image=localhost/causeway-test:1 \
        --overrides '{ "spec": { "terminationGracePeriodSeconds": 1 } }' -- sh -c "while :; do
            curl -s -m 5 -o /dev/null -w '%{http_code}\n' http://orders.legacy$2; sleep 0.1
        done" >>"$log"
    until_true 60 "the client $1 makes calls" prints '^200$' iad -n old-mesh logs "$1"
}

# Fails if any of its calls has failed.
finish_old_client() { # NAME
    iad -n old-mesh logs "$1" | sort | uniq -c >"$1.calls"
    iad -n old-mesh delete pod "$1" --wait=false >>"$log"
    awk -v name="$1" '{ print "    the client " name " has no sidecar: " $1 " calls got " $2 }
        $2 != 200 { failed = 1 } END { exit failed }' "$1.calls"
}

# The namespace `legacy` has the objects, labels and annotation of Istio and Linkerd, but not their
# proxies. After the migration its pods have sidecars, which apply the converted objects.
migrate() {
    local workload rename=s/shop/legacy/g
    enter_directory migrate
    kubectl config use-context iad >>"$log"
    define_istio_kinds
    iad apply -f "$here/legacy.yaml" >>"$log"
    for workload in shop headless; do
        sed 's/replicas: 2/replicas: 1/; s/ labels: { app: orders/&, version: v1/' \
            "$here/$workload.yaml" | iad -n legacy apply -f - >>"$log"
    done
    wait_for_workloads() {
        for workload in deploy/orders deploy/client statefulset/db; do
            wait_ready iad legacy "$workload"
        done
    }
    responds() { # RESPONSE CURL-ARGUMENT...
        [ "$(iad -n legacy exec deploy/client -c app -- curl -s -m 5 -o /dev/null \
            -w '%{http_code} %header{x-route}' "${@:2}")" = "$1" ]
    }
    wait_for_workloads
    start_old_client identified /
    start_old_client anonymous /index.html
    from_docs docs/migrate.md export
    unmarked_from_docs docs/migrate.md
    from_docs docs/migrate.md apply
    iad -n legacy wait --for=condition=Accepted --all --timeout=30s \
        routes.causeway.mesh,accesspolicies.causeway.mesh >>"$log"
    until_true 10 "pods without sidecars are not affected" responds "200 " http://orders/
    from_docs docs/migrate.md namespace "$rename"
    iad get namespace legacy -o json | jq -e '.metadata | .labels + .annotations | keys |
        all(test("istio|linkerd") | not)' >>"$log"
    wait_for_workloads
    all_have_sidecars() {
        iad -n legacy get pods -o json |
            jq -e '.items | length == 3 and all(any(.spec.initContainers[]?; .name == "causeway"))'
    }
    until_true 30 "every pod has a sidecar" all_have_sidecars
    until_true 20 "the converted route applies" responds "200 migrated" http://orders/
    responds "200 " http://orders-v1/
    responds "403 " -d x http://orders/
    responds "403 " -d x http://orders-v1/
    until_true 30 "the report lists the client that has no identity here" \
        prints "$(pod_ip old-mesh identified)" causeway policy report --kube-context iad
    finish_old_client identified
    from_docs docs/migrate.md enforce "$rename"
    iad -n legacy rollout restart deployment,statefulset >>"$log"
    wait_for_workloads
    until_true 30 "every pod has a sidecar" all_have_sidecars
    prints '^403$' iad -n old-mesh exec anonymous -- \
        curl -s -m 5 -o /dev/null -w '%{http_code}' http://orders.legacy/
    finish_old_client anonymous
    iad delete namespace old-mesh --wait=false >>"$log"
    iad delete namespace legacy --wait=false >>"$log"
    iad delete -f definitions.yaml --wait=false >>"$log"
}

# Creates a local PersistentVolume without a storage class in the cluster iad.
create_volume() { # NAME DIRECTORY
    mkdir -p "$2"
    iad apply -f - >>"$log" <<EOF
apiVersion: v1
kind: PersistentVolume
metadata: { name: $1 }
spec:
  capacity: { storage: 2Gi }
  accessModes: [ReadWriteOnce]
  local: { path: $2 }
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{ key: kubernetes.io/hostname, operator: In, values: [iad] }]
EOF
}

# Gateways without volumes move to volumes, and keep their certificate authority and their link.
volumes() {
    local index authority pods directory=$work/clusters/iad/volumes
    kubectl config use-context iad >>"$log"
    for index in 0 1 2; do create_volume "local-$index" "$directory/$index"; done
    authority=$(causeway ca show --pem --kube-context iad)
    from_docs docs/kubernetes-operations.md add-volumes
    wait_ready iad causeway-system statefulset/causeway-gateway
    for index in 0 1 2; do
        iad -n causeway-system get pod "causeway-gateway-$index" \
            -o jsonpath='{.spec.volumes[*].persistentVolumeClaim.claimName}' |
            grep -x "data-causeway-gateway-$index" >>"$log"
        [ -n "$(ls -A "$directory/$index/data")" ]
    done
    [ "$(causeway ca show --pem --kube-context iad)" = "$authority" ]
    causeway link list --kube-context iad | grep -w phx >>"$log"
    until_true 20 "a response from the other cluster" call_orders
    # Repeating the first command with a larger size replaces no pod.
    gateway_pods() {
        iad -n causeway-system get pods -l app.kubernetes.io/name=causeway-gateway \
            -o jsonpath='{.items[*].metadata.uid}'
    }
    pods=$(gateway_pods)
    from_docs docs/kubernetes-operations.md add-volumes '/^for /,$d; s/=1Gi/=2Gi/'
    wait_ready iad causeway-system statefulset/causeway-gateway
    [ "$(iad -n causeway-system get statefulset causeway-gateway \
        -o jsonpath='{.spec.volumeClaimTemplates[0].spec.resources.requests.storage}')" = 2Gi ]
    [ "$(gateway_pods)" = "$pods" ]
}

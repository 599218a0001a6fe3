# shellcheck shell=bash disable=SC2154
# Tests of changes to the CA, for `run`. OpenSSL takes the place of cert-manager.

phx_ca() { causeway ca "$@" --kube-context phx; }

# Stores a new intermediate for phx in the Secret mesh-ca.
issue_intermediate() {
    local domain
    domain=$(phx_ca show | sed -n 's/^trust domain *//p')
    openssl req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -days 2 -subj /CN=phx \
        -CA ca.crt -CAkey ca.key -addext "subjectAltName=URI:spiffe://$domain" 2>>"$log"
    phx create secret generic mesh-ca --from-file={tls.crt,tls.key,ca.crt} --dry-run=client \
        -o yaml | phx -n causeway-system apply -f - >>"$log"
}

intermediate_signs() {
    phx_ca show | grep "$(openssl x509 -in tls.crt -outform der | sha256sum | cut -c 1-64)"
}

has_two_seal_keys() {
    [ "$(phx -n causeway-system get secret causeway-state -o 'jsonpath={.data.seal\.key}' |
        base64 -d | wc -l)" -eq 2 ]
}

# A new root starts signing after a gateway has got its join token, and before it uses it.
stale_token() {
    local start='[{"name":"START","valueFrom":{"secretKeyRef":{"name":"start","key":"now"}}}]' new
    helm --kube-context phx upgrade causeway "$chart" -n causeway-system --reuse-values \
        --set-json "gateway.extraEnv=$start" >>"$log"
    is_held() { phx -n causeway-system get pods | grep CreateContainerConfigError; }
    until_true 60 "a gateway waits for its Secret" is_held
    new=$(phx_ca rotate 2>&1 | grep -o '[0-9a-f]\{64\}')
    new_root_signs() { phx_ca show | grep "$new.*signing"; }
    until_true 90 "the new root signs" new_root_signs
    phx -n causeway-system create secret generic start --from-literal=now=yes >>"$log"
    wait_ready phx causeway-system statefulset/causeway-gateway
}

# A cluster moves under a company's root, renews, rotates its seal key and loses all its gateways.
company_ca() {
    local gateways=(pods -l app.kubernetes.io/name=causeway-gateway)
    enter_directory company-ca
    openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.crt -days 99 -subj /CN=Root \
        2>>"$log"
    issue_intermediate
    adopt() {
        helm --kube-context phx upgrade causeway "$chart" -n causeway-system --reuse-values \
            --set gateway.caSecret=mesh-ca >>"$log"
        wait_ready phx causeway-system statefulset/causeway-gateway
        until_true 120 "the first intermediate signs" intermediate_signs
    }
    under_load adopt
    renew() {
        issue_intermediate
        # A change of the pod makes the kubelet update its volumes at once.
        phx -n causeway-system annotate pod causeway-gateway-1 renewed=yes >>"$log"
        until_true 120 "the second intermediate signs" intermediate_signs
        phx_ca rotate-seal-key >>"$log"
        until_true 60 "the Secret has the new seal key" has_two_seal_keys
    }
    under_load renew
    phx -n causeway-system delete "${gateways[@]}" --grace-period=0 --force >>"$log" 2>&1
    wait_ready phx causeway-system statefulset/causeway-gateway
    phx -n shop rollout restart deploy/orders >>"$log"
    wait_ready phx shop deploy/orders
    until_true 20 "a response from a new pod" call_orders
    phx_ca show | grep 'seal key since' >>"$log"
}

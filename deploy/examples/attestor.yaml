# Lets the pods of a Kubernetes cluster join with their service accounts instead of join tokens. See
# docs/kubernetes.md.
apiVersion: causeway/v1
kind: Attestor
metadata:
  name: shop-cluster
spec:
  kubernetes:
    # kubectl get --raw /.well-known/openid-configuration | jq -r .issuer
    issuer: https://kubernetes.default.svc.cluster.local
    # The audience of the pods' projected token volumes.
    audience: causeway
    # The URL of the signing keys. If omitted, it is discovered from `issuer`, which gateways must
    # then be able to reach.
    jwksUri: https://10.0.0.1:6443/openid/v1/jwks
    # The CA of that URL. Omit it if the gateways' hosts already trust the server. To print it:
    #   kubectl get configmap kube-root-ca.crt -o jsonpath='{.data.ca\.crt}'
    # certificateAuthority: |
    #   -----BEGIN CERTIFICATE-----
    #   ...
    # If gateways cannot reach the URL, replace jwksUri with the output of `kubectl get --raw
    # /openid/v1/jwks`.
    # jwks: {"keys":[...]}
  # Which service accounts may join, and which services they may serve. `services` defaults to all
  # services of the same namespace. Without `allow`, that applies to every service account.
  allow:
    - { namespace: shop, serviceAccount: payments, services: [payments.shop] }
    - { namespace: tools }

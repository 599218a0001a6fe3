# AuthorizationPolicy shop/orders-writers: spec.action "DENY": note: a rule that denies some identities also denies all clients without a sidecar, where inbound.plaintext is enforce: keep that at dry-run until `causeway policy report` lists none that you need
# AuthorizationPolicy shop/orders-writers: spec.action "DENY": note: the files have no ALLOW policy for these services, so a rule was added that allows all other clients: convert all policies of a namespace together
apiVersion: causeway/v1
kind: AccessPolicy
metadata:
  name: orders-writers-orders.shop
spec:
  mode: enforce
  rules:
  - action: deny
    from:
    - serviceAccount: job
    to:
    - methods:
      - POST
      - PUT
      - DELETE
  - action: deny
    when:
      headers:
        x-attack:
        - "*"
  - action: allow
    from:
    - trustDomain: "*"
    - cidr: 0.0.0.0/0
    - cidr: "::/0"
  service: orders.shop
---
apiVersion: causeway/v1
kind: AccessPolicy
metadata:
  name: orders-writers-orders-v1.shop
spec:
  mode: enforce
  rules:
  - action: deny
    from:
    - serviceAccount: job
    to:
    - methods:
      - POST
      - PUT
      - DELETE
  - action: deny
    when:
      headers:
        x-attack:
        - "*"
  - action: allow
    from:
    - trustDomain: "*"
    - cidr: 0.0.0.0/0
    - cidr: "::/0"
  service: orders-v1.shop
---
apiVersion: causeway/v1
kind: AccessPolicy
metadata:
  name: orders-writers-orders-v2.shop
spec:
  mode: enforce
  rules:
  - action: deny
    from:
    - serviceAccount: job
    to:
    - methods:
      - POST
      - PUT
      - DELETE
  - action: deny
    when:
      headers:
        x-attack:
        - "*"
  - action: allow
    from:
    - trustDomain: "*"
    - cidr: 0.0.0.0/0
    - cidr: "::/0"
  service: orders-v2.shop

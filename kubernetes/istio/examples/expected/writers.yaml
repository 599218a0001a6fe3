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
  service: orders-v2.shop

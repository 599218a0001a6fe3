apiVersion: causeway/v1
kind: AccessPolicy
metadata:
  name: orders-users.shop
spec:
  jwt:
  - issuer: https://login.example.com
    jwksUri: https://login.example.com/keys
  mode: enforce
  rules:
  - action: allow
    from:
    - trustDomain: "*"
    - cidr: 0.0.0.0/0
    - cidr: "::/0"
    when:
      claims:
        iss:
        - https://login.example.com
        sub:
        - "*"
  - action: allow
    from:
    - trustDomain: "*"
    - cidr: 0.0.0.0/0
    - cidr: "::/0"
    to:
    - methods:
      - GET
      paths:
      - /live
  service: orders.shop

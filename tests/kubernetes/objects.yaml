# orders only accepts GET requests from shop, and its responses get a header.
apiVersion: causeway.mesh/v1
kind: AccessPolicy
metadata: { name: orders-callers }
spec:
  service: orders
  rules: [{ action: allow, from: [{ namespace: shop }], to: [{ methods: [GET] }] }]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: { name: orders }
spec:
  parentRefs: [{ group: "", kind: Service, name: orders }]
  rules:
    - backendRefs: [{ name: orders, port: 80 }]
      filters:
        - type: ResponseHeaderModifier
          responseHeaderModifier: { set: [{ name: x-route, value: "yes" }] }

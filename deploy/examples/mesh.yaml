# A service, its access policy and its export.
#   causeway apply -f mesh.yaml   applies this file
#   causeway diff -f mesh.yaml    shows what would change
#   causeway get all -o yaml      prints the current state in this format
#   causeway explain KIND         describes every field

# The ports of a service. A token creates the service and authorizes a workload to serve it:
# `causeway token create --service orders.shop`.
apiVersion: causeway/v1
kind: Service
metadata:
  name: orders.shop
spec:
  ports: [80/http, 9090/grpc]
---
# Allows namespace shop of this cluster on every port, and shop/web of phx to look up orders. All
# other clients are denied. With `mode: dry-run`, denials are only reported.
apiVersion: causeway/v1
kind: AccessPolicy
metadata:
  name: orders-callers.shop
spec:
  service: orders.shop
  mode: enforce
  rules:
    - action: allow
      from: [{ cluster: iad, namespace: shop }]
    - action: allow
      from: [{ cluster: phx, namespace: shop, serviceAccount: web }]
      to: [{ ports: [9090], grpc: [shop.Orders/Get, shop.Orders/List] }]
---
# Exports the service to two clusters, which need not be linked yet. Without `to`, it is exported to
# all current and future links.
apiVersion: causeway/v1
kind: Export
metadata:
  name: orders.shop
spec:
  to: [phx, lhr]

# A namespace before its migration from Istio and Linkerd. The workloads are in shop.yaml.
apiVersion: v1
kind: Namespace
metadata:
  name: legacy
  labels: { istio-injection: enabled, istio.io/rev: stable }
  annotations: { linkerd.io/inject: enabled }
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: { name: orders, namespace: legacy }
spec:
  hosts: [orders]
  http:
    - route: [{ destination: { host: orders, subset: v1 } }]
      headers: { response: { set: { x-route: migrated } } }
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: { name: orders, namespace: legacy }
spec: { host: orders, subsets: [{ name: v1, labels: { version: v1 } }] }
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: { name: orders-readers, namespace: legacy }
spec:
  selector: { matchLabels: { app: orders } }
  rules:
    - from: [{ source: { namespaces: [legacy, old-mesh] } }]
      to: [{ operation: { methods: [GET] } }]
    - to: [{ operation: { methods: [GET], paths: [/index.html] } }]
---
# Its clients are not migrated.
apiVersion: v1
kind: Namespace
metadata: { name: old-mesh }

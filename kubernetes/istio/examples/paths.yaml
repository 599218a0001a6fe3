# The first matching rule wins: testers get the new version for every path, even where a later rule
# is more specific.
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: { name: orders-paths, namespace: shop }
spec:
  hosts: [orders]
  http:
    - match:
        - headers: { x-tester: {} }
      route:
        - destination: { host: orders, subset: v2 }
    - match:
        - uri: { exact: /old/catalog }
      redirect: { uri: /catalog, authority: www.example.com }
    - match:
        - uri: { prefix: /v1/ }
      rewrite: { uri: / }
      route:
        - destination: { host: orders, subset: v1 }
    - match:
        - uri: { prefix: /Catalog }
          ignoreUriCase: true
        - uri: { regex: "/items/[0-9]+" }
          method: { exact: GET }
        - uri: { prefix: /search }
          queryParams: { beta: { exact: "true" } }
      route:
        - destination: { host: orders, subset: v2 }
    - route:
        - destination: { host: orders, subset: v1 }
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: { name: orders, namespace: shop }
spec:
  host: orders
  subsets:
    - { name: v1, labels: { version: v1 } }
    - { name: v2, labels: { version: v2 } }
---
apiVersion: v1
kind: Service
metadata: { name: orders, namespace: shop }
spec: { selector: { app: orders }, ports: [{ name: http, port: 80, targetPort: 8080 }] }
---
apiVersion: v1
kind: Service
metadata: { name: orders-v1, namespace: shop }
spec:
  selector: { app: orders, version: v1 }
  ports: [{ name: http, port: 80, targetPort: 8080 }]
---
apiVersion: v1
kind: Service
metadata: { name: orders-v2, namespace: shop }
spec:
  selector: { app: orders, version: v2 }
  ports: [{ name: http, port: 80, targetPort: 8080 }]

# Denies all access to the namespace, except that web may read orders.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: { name: allow-nothing, namespace: shop }
spec: {}
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: { name: orders-readers, namespace: shop }
spec:
  selector: { matchLabels: { app: orders } }
  action: ALLOW
  rules:
    - from:
        - source: { principals: [cluster.local/ns/test/sa/web] }
      to:
        - operation: { methods: [GET], paths: ["/orders/*"] }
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

# Allows the namespace "test" to reach port 8080 of the pods, which is port 80 of their Service.
# Denies all other clients.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: { name: orders-port, namespace: shop }
spec:
  selector: { matchLabels: { app: orders, version: v1 } }
  rules:
    - from:
        - source: { namespaces: [test] }
      to:
        - operation: { ports: ["8080"] }
---
# The new version denies every client except web.
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: { name: orders-new, namespace: shop }
spec:
  selector: { matchLabels: { app: orders, version: v2 } }
  action: DENY
  rules:
    - from:
        - source: { notPrincipals: [cluster.local/ns/test/sa/web] }
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: orders, namespace: shop }
spec:
  template:
    metadata: { labels: { app: orders, version: v1 } }
    spec: { containers: [{ name: app, ports: [{ containerPort: 8080 }] }] }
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

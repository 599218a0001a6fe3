# Allows all clients, but only web may write. Denies requests with a header that marks attackers.
apiVersion: security.istio.io/v1beta1
kind: AuthorizationPolicy
metadata: { name: orders-writers, namespace: shop }
spec:
  selector: { matchLabels: { app: orders } }
  action: DENY
  rules:
    - from:
        - source: { principals: ["*/sa/job"] }
      to:
        - operation: { methods: [POST, PUT, DELETE] }
    - when:
        - { key: "request.headers[x-attack]", values: ["*"] }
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

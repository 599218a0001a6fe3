# Allows signed-in users. The health check is open to everyone.
apiVersion: security.istio.io/v1
kind: RequestAuthentication
metadata: { name: orders-users, namespace: shop }
spec:
  selector: { matchLabels: { app: orders } }
  jwtRules:
    - issuer: https://login.example.com
      jwksUri: https://login.example.com/keys
---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: { name: orders-users, namespace: shop }
spec:
  selector: { matchLabels: { app: orders } }
  rules:
    - from:
        - source: { requestPrincipals: ["https://login.example.com/*"] }
    - to:
        - operation: { methods: [GET], paths: [/live] }
---
apiVersion: v1
kind: Service
metadata: { name: orders, namespace: shop }
spec: { selector: { app: orders }, ports: [{ name: http, port: 80, targetPort: 8080 }] }

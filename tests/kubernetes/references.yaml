# One port of a Service is routed to another namespace, which allows it with a ReferenceGrant.
apiVersion: v1
kind: Namespace
metadata: { name: bank, labels: { causeway.mesh/inject: enabled } }
---
apiVersion: gateway.networking.k8s.io/v1
kind: ReferenceGrant
metadata: { name: shop, namespace: bank }
spec:
  from: [{ group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: shop }]
  to: [{ group: "", kind: Service, name: orders }]
---
apiVersion: v1
kind: Service
metadata: { name: front, namespace: shop }
spec:
  selector: { app: orders }
  ports:
    - { name: http, port: 80, targetPort: 8080 }
    - { name: http-bank, port: 81, targetPort: 8080 }
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: { name: front, namespace: shop }
spec:
  parentRefs: [{ group: "", kind: Service, name: front, sectionName: http-bank }]
  rules:
    - backendRefs:
        - name: orders
          namespace: bank
          port: 80
          filters:
            - type: ResponseHeaderModifier
              responseHeaderModifier: { set: [{ name: x-route, value: bank }] }

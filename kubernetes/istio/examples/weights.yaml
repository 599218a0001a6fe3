# Sends a fifth of the requests to the new version. The host appears in every form of its name.
apiVersion: networking.istio.io/v1beta1
kind: VirtualService
metadata: { name: orders-canary, namespace: shop }
spec:
  hosts: [orders.shop.svc.cluster.local]
  http:
    - name: canary
      route:
        - destination: { host: orders.shop, subset: v1 }
          weight: 80
        - destination: { host: orders, subset: v2 }
          weight: 20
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

# A Deployment and its Service, as input for `causeway inject`. The sidecar needs an attestor
# (deploy/examples/attestor.yaml) and the pin of the mesh cluster:
#   kubectl -n shop create configmap causeway --from-literal=pin="$(causeway ca pin)"
apiVersion: v1
kind: Service
metadata:
  name: payments
  namespace: shop
spec:
  selector: { app: payments }
  ports:
    - { name: http, port: 80, targetPort: 8080 }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: payments
  namespace: shop
spec:
  replicas: 2
  selector:
    matchLabels: { app: payments }
  template:
    metadata:
      labels: { app: payments }
    spec:
      # Determines the mesh identity: spiffe://TRUST-DOMAIN/ns/shop/sa/payments.
      serviceAccountName: payments
      containers:
        - name: payments
          image: IMAGE-OF-THE-APPLICATION

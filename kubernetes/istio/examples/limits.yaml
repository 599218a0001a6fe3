# Timeouts, retries, and limits on concurrent requests.
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: { name: orders-limits, namespace: shop }
spec:
  hosts: [orders]
  http:
    - match:
        - uri: { prefix: /quick }
      timeout: 0.5s
      rewrite: { uri: /slow }
      route:
        - destination: { host: orders }
    - retries: { attempts: 3, perTryTimeout: 10s, retryOn: "connect-failure,refused-stream,503" }
      corsPolicy: { allowOrigins: [{ exact: https://shop.example.com }], maxAge: 24h }
      route:
        - destination: { host: orders }
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: { name: orders-limits, namespace: shop }
spec:
  host: orders.shop.svc.cluster.local
  trafficPolicy:
    connectionPool:
      tcp: { maxConnections: 1 }
      http: { http1MaxPendingRequests: 1, maxRequestsPerConnection: 1 }
    outlierDetection:
      consecutive5xxErrors: 1
      interval: 1s
      baseEjectionTime: 3m
      maxEjectionPercent: 100

# VirtualService shop/orders-limits: spec.http[0].match[0].uri {"prefix":"/quick"}: note: with a rewrite it matches only /quick and paths below it, not other paths with this prefix
# DestinationRule shop/orders-limits: spec.trafficPolicy.connectionPool.http.maxRequestsPerConnection 1: note: sidecars manage the connections between them automatically
apiVersion: causeway/v1
kind: Route
metadata:
  name: orders-limits.shop
spec:
  parentRefs:
  - name: orders.shop
  rules:
  - backendRefs:
    - name: orders.shop
    circuitBreaker:
      maxConnections: 1
      maxPendingRequests: 1
      maxRequests: 1
    filters:
    - urlRewrite:
        path:
          replacePrefixMatch: /slow
          type: ReplacePrefixMatch
    matches:
    - path:
        type: PathPrefix
        value: /quick
    outlierDetection:
      consecutiveErrors: 1
      ejectionTime: 3m
      maxEjectedPercent: 100
    timeouts:
      request: 500ms
  - backendRefs:
    - name: orders.shop
    circuitBreaker:
      maxConnections: 1
      maxPendingRequests: 1
      maxRequests: 1
    filters:
    - cors:
        allowOrigins:
        - https://shop.example.com
        maxAge: 86400
    outlierDetection:
      consecutiveErrors: 1
      ejectionTime: 3m
      maxEjectedPercent: 100
    retry:
      attempts: 3
      codes:
      - 503
      idempotent: true
      "on":
      - connect-failure
      - refused
    timeouts:
      backendRequest: 10s

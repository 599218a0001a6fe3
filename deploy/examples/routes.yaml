# Routes for orders.shop. Run `causeway apply -f routes.yaml` in each cluster that has clients of
# it. The fields extend the Gateway API's HTTPRoute; `causeway explain route` describes them.

# Sends 10% of the requests to a new version. Idempotent requests are retried on another endpoint,
# with a budget of 20% of the load. Requests time out after two seconds.
apiVersion: causeway/v1
kind: Route
metadata:
  name: orders-canary.shop
spec:
  parentRefs: [{ name: orders.shop, port: 80 }]
  rules:
    # Testers select the new version with a header.
    - matches: [{ headers: [{ name: x-orders, value: v2 }] }]
      backendRefs: [{ name: orders-v2.shop }]
    - name: all
      backendRefs:
        - { name: orders.shop, weight: 90 }
        - { name: orders-v2.shop, weight: 10 }
      timeouts: { request: 2s, backendRequest: 500ms }
      retry: { attempts: 2, on: [5xx, reset-before-response], budget: { percent: 20 } }
      hedge: { after: 200ms, budget: { percent: 5 } }
      circuitBreaker: { consecutiveErrors: 20, openFor: 5s }
---
# Rewrites and redirects for moved paths, rate limits for expensive ones, and opt-in faults.
apiVersion: causeway/v1
kind: Route
metadata:
  name: orders-paths.shop
spec:
  parentRefs: [{ name: orders.shop, port: 80 }]
  rules:
    - matches: [{ path: { type: PathPrefix, value: /v1 } }]
      filters:
        - urlRewrite: { path: { replacePrefixMatch: / } }
        - requestHeaderModifier: { set: [{ name: x-version, value: "1" }] }
    - matches: [{ path: { type: PathPrefix, value: /reports } }]
      rateLimit: { requestsPerSecond: 5, burst: 10 }
    # Each client may send 20 requests per second to each endpoint, however many replicas the client
    # has. Apply this rule in the clusters where orders.shop runs.
    - matches: [{ path: { type: PathPrefix, value: /search } }]
      rateLimit: { requestsPerSecond: 20, per: client }
    - matches: [{ path: { type: Exact, value: /shop } }]
      filters:
        - requestRedirect: { scheme: https, hostname: shop.example.com, statusCode: 301 }
    - matches:
        - { path: { type: PathPrefix, value: / }, headers: [{ name: x-chaos, type: Present }] }
      filters:
        - faultInjection:
            delay: { percent: 50, duration: 300ms }
            abort: { percent: 5, statusCode: 503 }

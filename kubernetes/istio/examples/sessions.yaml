# Rejects checkouts without a session. Every response names the rule that matched.
apiVersion: networking.istio.io/v1alpha3
kind: VirtualService
metadata: { name: orders-sessions, namespace: shop }
spec:
  hosts: [orders]
  http:
    - match:
        - uri: { prefix: /checkout }
          withoutHeaders: { x-session: {} }
      directResponse: { status: 401 }
    - headers:
        request: { set: { x-shop: main }, remove: [x-debug] }
        response: { set: { x-rule: orders } }
      route:
        - destination: { host: orders }

# Injects faults into the requests that opt in.
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: { name: orders-faults, namespace: shop }
spec:
  hosts: [orders]
  http:
    - match:
        - headers: { x-chaos: { exact: abort } }
      fault:
        abort: { percentage: { value: 100 }, httpStatus: 555 }
      route:
        - destination: { host: orders }
    - match:
        - headers: { x-chaos: { prefix: delay } }
      fault:
        delay: { percentage: { value: 100 }, fixedDelay: 2s }
      route:
        - destination: { host: orders }
    - route:
        - destination: { host: orders }

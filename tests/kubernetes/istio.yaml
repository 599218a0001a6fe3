# An Istio configuration with a gateway, three subsets and an egress allow list.
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: { name: public, namespace: books }
spec:
  selector: { istio: ingressgateway }
  servers:
    - port: { number: 80, name: http, protocol: HTTP }
      hosts: [books.example.test]
      tls: { httpsRedirect: true }
    - port: { number: 443, name: https, protocol: HTTPS }
      hosts: [books.example.test]
      tls: { mode: SIMPLE, credentialName: books }
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: { name: reviews, namespace: books }
spec:
  hosts: [books.example.test, reviews]
  gateways: [public, mesh]
  http:
    - match: [{ uri: { prefix: /admin }, gateways: [public] }]
      directResponse: { status: 403 }
    - match: [{ uri: { prefix: /beta/ } }]
      rewrite: { uri: / }
      route: [{ destination: { host: reviews, subset: v3 } }]
    - match: [{ headers: { x-tester: {} } }]
      headers: { response: { set: { x-route: tester } } }
      mirror: { host: reviews, subset: v3 }
      mirrorPercentage: { value: 0.5 }
      route: [{ destination: { host: reviews, subset: v2 } }]
    - route:
        - { destination: { host: reviews, subset: v1 }, weight: 75 }
        - { destination: { host: reviews, subset: v2 }, weight: 25 }
      timeout: 5s
      retries: { attempts: 2, retryOn: 5xx }
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: { name: reviews, namespace: books }
spec:
  host: reviews
  trafficPolicy:
    outlierDetection: { consecutive5xxErrors: 3, interval: 5s, baseEjectionTime: 1m }
  subsets:
    - { name: v1, labels: { version: v1 } }
    - { name: v2, labels: { version: v2 } }
    - { name: v3, labels: { version: v3 } }
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: { name: partner, namespace: books }
spec:
  hosts: [listed.example.test]
  ports: [{ number: 8080, name: http, protocol: HTTP }]
  resolution: DNS
---
apiVersion: v1
kind: ConfigMap
metadata: { name: istio, namespace: istio-system }
data:
  mesh: "outboundTrafficPolicy: { mode: REGISTRY_ONLY }"
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: { name: default, namespace: books }
spec:
  mtls: { mode: STRICT }
---
apiVersion: v1
kind: Service
metadata: { name: reviews, namespace: books }
spec:
  selector: { app: reviews }
  ports: [{ name: http, port: 80, targetPort: 8080 }]

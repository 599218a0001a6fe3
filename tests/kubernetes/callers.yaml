# Clients that are replaced while they send requests. Each prints its results when it ends.
apiVersion: apps/v1
kind: Deployment
metadata: { name: callers }
spec:
  replicas: 2
  selector: { matchLabels: { app: callers } }
  template:
    metadata: { labels: { app: callers } }
    spec:
      terminationGracePeriodSeconds: 20
      containers:
        - name: app
          image: localhost/causeway-test:1
          command:
            - /bin/sh
            - -c
            - |
              hey -z 10m -c 5 -q 10 -t 10 http://orders.shop.svc.clusterset.local/ &
              trap "kill -INT $!" TERM
              wait
              wait

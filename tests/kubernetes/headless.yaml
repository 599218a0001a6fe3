# Pods that are addressed individually and refuse traffic from outside the mesh.
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: db }
spec:
  replicas: 2
  serviceName: db
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: db } }
  template:
    metadata: { labels: { app: db }, annotations: { causeway.mesh/inbound: refuse } }
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: localhost/causeway-test:1
          command:
            - /bin/sh
            - -c
            - mkdir /tmp/www; hostname >/tmp/www/index.html; exec httpd -f -p 8080 -h /tmp/www
          readinessProbe: { httpGet: { path: /, port: 8080 }, periodSeconds: 1 }
---
apiVersion: v1
kind: Service
metadata: { name: db }
spec:
  clusterIP: None
  selector: { app: db }
  ports: [{ name: http, port: 8080 }]

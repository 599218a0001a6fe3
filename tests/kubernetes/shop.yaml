apiVersion: apps/v1
kind: Deployment
metadata: { name: orders }
spec:
  replicas: 2
  selector: { matchLabels: { app: orders } }
  template:
    metadata: { labels: { app: orders } }
    spec:
      terminationGracePeriodSeconds: 3
      containers:
        - name: app
          image: localhost/causeway-test:1
          command:
            - /bin/sh
            - -c
            - >-
              mkdir /tmp/www; echo "hello from $(hostname)" >/tmp/www/index.html;
              exec httpd -f -p 8080 -h /tmp/www
          readinessProbe: { httpGet: { path: /, port: 8080 }, periodSeconds: 1 }
---
apiVersion: v1
kind: Service
metadata: { name: orders }
spec:
  ipFamilyPolicy: PreferDualStack
  selector: { app: orders }
  ports: [{ name: http, port: 80, targetPort: 8080 }]
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: client }
spec:
  selector: { matchLabels: { app: client } }
  template:
    metadata: { labels: { app: client } }
    spec:
      terminationGracePeriodSeconds: 3
      containers:
        - { name: app, image: localhost/causeway-test:1, command: [/bin/sleep, infinity] }

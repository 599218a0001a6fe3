apiVersion: batch/v1
kind: Job
metadata: { name: once }
spec:
  template:
    spec:
      restartPolicy: Never
      initContainers:
        - name: ask
          image: localhost/causeway-test:1
          command: [/bin/curl, -sf, -m, "5", "http://orders/"]
      containers:
        - name: app
          image: localhost/causeway-test:1
          command: [/bin/curl, -sf, -m, "5", "http://orders.shop.svc.cluster.local/"]
---
# Listens on loopback only.
apiVersion: v1
kind: Pod
metadata: { name: probe-exec, labels: { test: probes } }
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: app
      image: localhost/causeway-test:1
      command: [/bin/httpd, -f, -p, "127.0.0.1:8080", -h, /tmp]
      readinessProbe:
        exec: { command: [/bin/sh, -c, 'curl -s http://127.0.0.1:8080/'] }
        periodSeconds: 1
---
apiVersion: v1
kind: Pod
metadata: { name: probe-tcp, labels: { test: probes } }
spec:
  securityContext: { runAsUser: 1000, runAsNonRoot: true }
  terminationGracePeriodSeconds: 1
  containers:
    - name: app
      image: localhost/causeway-test:1
      command: [/bin/httpd, -f, -p, "8080", -h, /tmp]
      securityContext:
        readOnlyRootFilesystem: true
        allowPrivilegeEscalation: false
        capabilities: { drop: [ALL] }
      readinessProbe: { tcpSocket: { port: 8080 }, periodSeconds: 1 }
      livenessProbe: { tcpSocket: { port: 8080 } }
---
apiVersion: v1
kind: Pod
metadata: { name: probe-grpc, labels: { test: probes } }
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: app
      image: localhost/causeway-test:1
      command:
        - /bin/etcd
        - --data-dir=/tmp/etcd
        - --listen-client-urls=http://0.0.0.0:2379
        - --advertise-client-urls=http://127.0.0.1:2379
      readinessProbe: { grpc: { port: 2379 }, periodSeconds: 1 }

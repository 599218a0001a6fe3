# A MongoDB replica set with two members in each of phx and iad. See docs/databases.md.
apiVersion: v1
kind: Service
metadata: { name: mongodb, namespace: data }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: mongodb }
  ports:
    - { name: mongodb, port: 27017, appProtocol: tcp }
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: { name: mongodb, namespace: data }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: mongodb, namespace: data }
spec:
  serviceName: mongodb
  replicas: 2
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: mongodb } }
  template:
    metadata: { labels: { app: mongodb } }
    spec:
      enableServiceLinks: false
      securityContext: { runAsUser: 1000, fsGroup: 1000 }
      containers:
        - name: app
          image: mongo:8.0
          envFrom: [{ configMapRef: { name: site } }]
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: DOMAIN, value: mongodb.data.svc.clusterset.local }
            - { name: OWN_NAME, value: $(POD).$(CLUSTER).$(DOMAIN) }
          command:
            - mongod
            - --replSet=rs
            - --bind_ip_all
            - --dbpath=/data
          readinessProbe: { tcpSocket: { port: 27017 }, periodSeconds: 3 }
          resources: { requests: { cpu: 200m } }
          volumeMounts:
            - { name: data, mountPath: /data }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 10Gi } } }

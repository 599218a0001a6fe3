# etcd with peer TLS, and one member in each of phx, iad and lhr. See docs/databases.md.
apiVersion: v1
kind: Service
metadata: { name: etcd, namespace: data }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: etcd }
  ports:
    - { name: peer, port: 2380, appProtocol: tcp }
    - { name: client, port: 2379, appProtocol: tcp }
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: { name: etcd, namespace: data }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: etcd, namespace: data }
spec:
  serviceName: etcd
  replicas: 1
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: etcd } }
  template:
    metadata: { labels: { app: etcd } }
    spec:
      enableServiceLinks: false
      securityContext: { runAsUser: 1000, fsGroup: 1000 }
      containers:
        - name: app
          image: registry.k8s.io/etcd:3.5.21-0
          envFrom: [{ configMapRef: { name: site } }]
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: DOMAIN, value: etcd.data.svc.clusterset.local }
            - { name: OWN_NAME, value: $(POD).$(CLUSTER).$(DOMAIN) }
          command:
            - etcd
            - --name=$(CLUSTER)
            - --data-dir=/data/etcd
            - --heartbeat-interval=250
            - --election-timeout=2500
            - --listen-client-urls=http://0.0.0.0:2379
            - --advertise-client-urls=http://$(OWN_NAME):2379
            - --listen-peer-urls=https://0.0.0.0:2380
            - --initial-advertise-peer-urls=https://$(OWN_NAME):2380
            - "--initial-cluster=phx=https://etcd-0.phx.$(DOMAIN):2380,\
              iad=https://etcd-0.iad.$(DOMAIN):2380,lhr=https://etcd-0.lhr.$(DOMAIN):2380"
            - --peer-client-cert-auth
            - --peer-cert-file=/tls/tls.crt
            - --peer-key-file=/tls/tls.key
            - --peer-trusted-ca-file=/tls/ca.crt
          readinessProbe: { tcpSocket: { port: 2379 }, periodSeconds: 3 }
          resources: { requests: { cpu: 200m } }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: tls, mountPath: /tls }
      volumes: [{ name: tls, secret: { secretName: etcd-peer } }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 10Gi } } }

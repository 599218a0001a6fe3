# Valkey Cluster, whose members announce their virtual IPs. See docs/databases.md.
apiVersion: v1
kind: Service
metadata: { name: valkey-cluster, namespace: data }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: valkey-cluster }
  ports:
    - { name: valkey, port: 6379, appProtocol: tcp }
    - { name: bus, port: 16379, appProtocol: tcp }
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: { name: valkey-cluster, namespace: data }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: valkey-cluster, namespace: data }
spec:
  serviceName: valkey-cluster
  replicas: 2
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: valkey-cluster } }
  template:
    metadata: { labels: { app: valkey-cluster } }
    spec:
      enableServiceLinks: false
      securityContext: { runAsUser: 1000, fsGroup: 1000 }
      containers:
        - name: app
          image: valkey/valkey:8-alpine
          envFrom: [{ configMapRef: { name: site } }]
          command:
            - sh
            - -ec
            - |
              name=$HOSTNAME.valkey-cluster.data.at.$CLUSTER.mesh.
              until vip=$(nslookup -type=a $name | awk '/^Name/ { getline; print $2 }' | grep .)
              do sleep 1; done
              exec valkey-server --dir /data --appendonly yes --protected-mode no \
                --cluster-enabled yes --cluster-announce-ip $vip
          readinessProbe: { tcpSocket: { port: 6379 }, periodSeconds: 3 }
          resources: { requests: { cpu: 100m } }
          volumeMounts:
            - { name: data, mountPath: /data }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 10Gi } } }

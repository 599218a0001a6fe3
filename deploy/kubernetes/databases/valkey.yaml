# Valkey with Sentinel, and two members in each of phx and iad. See docs/databases.md.
apiVersion: v1
kind: Service
metadata: { name: valkey, namespace: data }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: valkey }
  ports:
    - { name: valkey, port: 6379, appProtocol: tcp }
    - { name: sentinel, port: 26379, appProtocol: tcp }
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: { name: valkey, namespace: data }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: valkey, namespace: data }
spec:
  serviceName: valkey
  replicas: 2
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: valkey } }
  template:
    metadata: { labels: { app: valkey } }
    spec:
      enableServiceLinks: false
      securityContext: { runAsUser: 1000, fsGroup: 1000 }
      containers:
        - name: app
          image: valkey/valkey:8
          envFrom: [{ configMapRef: { name: site } }]
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: DOMAIN, value: valkey.data.svc.clusterset.local }
            - { name: OWN_NAME, value: $(POD).$(CLUSTER).$(DOMAIN) }
          command:
            - sh
            - -ec
            - |
              cd /data
              first=valkey-0.phx.$DOMAIN
              # Both programs record a new primary in their files.
              if [ ! -e sentinel.conf ]; then
                echo "replica-announce-ip $OWN_NAME" >valkey.conf
                [ $OWN_NAME = $first ] || echo "replicaof $first 6379" >>valkey.conf
                cat >sentinel.conf <<END
              sentinel resolve-hostnames yes
              sentinel announce-hostnames yes
              sentinel announce-ip $OWN_NAME
              sentinel monitor main $first 6379 3
              sentinel down-after-milliseconds main 5000
              sentinel failover-timeout main 15000
              END
              fi
              # Sentinel exits if a name does not resolve yet.
              until valkey-sentinel sentinel.conf --protected-mode no; do sleep 2; done &
              exec valkey-server valkey.conf --protected-mode no --appendonly yes
          readinessProbe: { tcpSocket: { port: 26379 }, periodSeconds: 3 }
          resources: { requests: { cpu: 200m } }
          volumeMounts:
            - { name: data, mountPath: /data }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 10Gi } } }

# Alertmanager, whose members announce their virtual IPs. See docs/databases.md.
apiVersion: v1
kind: Service
metadata: { name: alertmanager, namespace: data }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: alertmanager }
  ports:
    - { name: http, port: 9093 }
    - { name: gossip-tcp, port: 9094, appProtocol: tcp }
    - { name: gossip-udp, port: 9094, protocol: UDP }
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: { name: alertmanager, namespace: data }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: alertmanager, namespace: data }
spec:
  serviceName: alertmanager
  replicas: 2
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: alertmanager } }
  template:
    metadata: { labels: { app: alertmanager } }
    spec:
      enableServiceLinks: false
      securityContext: { runAsUser: 1000, fsGroup: 1000 }
      containers:
        - name: app
          image: prom/alertmanager:v0.25.0
          envFrom: [{ configMapRef: { name: site } }]
          command:
            - sh
            - -ec
            - |
              name=$HOSTNAME.alertmanager.data.at.$CLUSTER.mesh.
              until vip=$(nslookup -type=a $name | awk '/^Name/ { getline; print $2 }' | grep .)
              do sleep 1; done
              echo '{ route: { receiver: none }, receivers: [{ name: none }] }' >/data/config.yaml
              exec alertmanager --config.file /data/config.yaml --storage.path /data \
                --cluster.advertise-address $vip:9094 \
                --cluster.peer alertmanager.data.svc.clusterset.local:9094
          readinessProbe: { tcpSocket: { port: 9093 }, periodSeconds: 3 }
          resources: { requests: { cpu: 100m } }
          volumeMounts:
            - { name: data, mountPath: /data }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 10Gi } } }

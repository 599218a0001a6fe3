# Kafka with one broker and controller in each of phx, iad and lhr. See docs/databases.md.
apiVersion: v1
kind: Service
metadata: { name: kafka, namespace: data }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: kafka }
  ports:
    - { name: broker, port: 9092, appProtocol: tcp }
    - { name: controller, port: 9093, appProtocol: tcp }
---
apiVersion: multicluster.x-k8s.io/v1alpha1
kind: ServiceExport
metadata: { name: kafka, namespace: data }
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: kafka, namespace: data }
spec:
  serviceName: kafka
  replicas: 1
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: kafka } }
  template:
    metadata: { labels: { app: kafka } }
    spec:
      enableServiceLinks: false
      securityContext: { runAsUser: 1000, fsGroup: 1000 }
      containers:
        - name: app
          image: apache/kafka:4.0.0
          envFrom: [{ configMapRef: { name: site } }]
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: DOMAIN, value: kafka.data.svc.clusterset.local }
            - { name: OWN_NAME, value: $(POD).$(CLUSTER).$(DOMAIN) }
          command:
            - sh
            - -ec
            - |
              cat >/data/server.properties <<END
              node.id=$CLUSTER_NUMBER
              broker.rack=$CLUSTER
              process.roles=broker,controller
              log.dirs=/data/log
              listeners=PLAINTEXT://:9092,CONTROLLER://:9093
              advertised.listeners=PLAINTEXT://$OWN_NAME:9092,CONTROLLER://$OWN_NAME:9093
              controller.listener.names=CONTROLLER
              controller.quorum.voters=1@kafka-0.phx.$DOMAIN:9093,\
              2@kafka-0.iad.$DOMAIN:9093,3@kafka-0.lhr.$DOMAIN:9093
              default.replication.factor=3
              min.insync.replicas=2
              END
              export CLASSPATH='/opt/kafka/libs/*'
              java kafka.tools.StorageTool format --ignore-formatted \
                --cluster-id c3RyZXRjaGVkLWthZmthMQ --config /data/server.properties
              exec java -Xmx1g kafka.Kafka /data/server.properties
          readinessProbe: { tcpSocket: { port: 9092 }, periodSeconds: 3 }
          resources: { requests: { cpu: 200m } }
          volumeMounts:
            - { name: data, mountPath: /data }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 10Gi } } }

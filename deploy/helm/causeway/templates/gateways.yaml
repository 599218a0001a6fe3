{{- $prefix := include "causeway.prefix" . }}
{{- $gateway := list . "gateway" }}
{{- $args := .Values.gateway.extraArgs | default list }}
{{- with $secret := .Values.gateway.caSecret }}
{{- range $flag, $key := dict "certificate" "tls.crt" "key" "tls.key" "root" "ca.crt" }}
{{- $args = append $args (printf "--ca-%s-file=/etc/causeway/secrets/%s/%s" $flag $secret $key) }}
{{- end }}
{{- end }}
{{- $secrets := include "causeway.secrets" (join "\n" $args) | fromJson }}
{{- $common := list (printf "--prefix=%s" $prefix) }}
{{- $common = append $common (printf "--exposure=%s" (include "causeway.exposure" .)) }}
{{- $common = append $common (printf "--host-port=%v" .Values.gateway.exposure.port) }}
{{- with .Values.gateway.exposure.nodeAddress }}
{{- $common = append $common (printf "--node-address=%s" (trimSuffix "IP" . | lower)) }}
{{- end }}
{{- $common = append $common (printf "--log=%s" .Values.gateway.log) }}
{{- $common = append $common (printf "--log-format=%s" .Values.gateway.logFormat) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $prefix }}-gateway
  namespace: {{ .Release.Namespace }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
  {{- with .Values.gateway.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  serviceName: {{ $prefix }}-gateway
  replicas: {{ .Values.gateway.replicas }}
  # A new replica needs any working gateway, not all of its predecessors.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "causeway.selector" $gateway | nindent 6 }}
  template:
    metadata:
      labels: {{- include "causeway.podLabels" $gateway | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: gateway
        {{- with .Values.gateway.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ $prefix }}-gateway
      automountServiceAccountToken: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      terminationGracePeriodSeconds: 35
      securityContext: {{- include "causeway.securityContext" . | nindent 8 }}
      initContainers:
        # Decides whether the gateway joins the cluster, creates it or resumes.
        - name: prepare
          image: {{ include "causeway.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/bin/causeway-controller, prepare]
          args:
            {{- range $common }}
            - {{ . | quote }}
            {{- end }}
            - --data-dir=/var/lib/causeway/data
            - --run-dir=/run/causeway
            - --token-file=/var/run/secrets/causeway/token
            {{- if .Values.gateway.storage.size }}
            - --persistent
            {{- end }}
            {{- with .Values.region }}
            - {{ printf "--region=%s" . | quote }}
            {{- end }}
          env: &podInfo
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_NAMESPACE, valueFrom: { fieldRef: { fieldPath: metadata.namespace } } }
            - { name: POD_IPS, valueFrom: { fieldRef: { fieldPath: status.podIPs } } }
            - { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
          securityContext: &confined
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources: {{- toYaml .Values.controller.resources | nindent 12 }}
          volumeMounts:
            - { name: run, mountPath: /run/causeway }
            - { name: data, mountPath: /var/lib/causeway }
            - name: kubernetes
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
            - { name: join, mountPath: /var/run/secrets/causeway, readOnly: true }
      containers:
        - name: gateway
          image: {{ include "causeway.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - gateway
            - --config=/run/causeway/gateway.toml
            - {{ printf "--cluster=%s" .Values.cluster | quote }}
            {{- with .Values.trustDomain }}
            - {{ printf "--trust-domain=%s" . | quote }}
            {{- end }}
            - --data-dir=/var/lib/causeway/data
            # Loopback only: operators connect with a port forward.
            - --admin=127.0.0.1:7444
            - --context=local
            {{- with include "causeway.defaults" . }}
            - --defaults={{ . }}
            {{- end }}
            - {{ printf "--log=%s" .Values.gateway.log | quote }}
            - --log-format={{ .Values.gateway.logFormat }}
            {{- with .Values.telemetry.otlpEndpoint }}
            - {{ printf "--otlp-endpoint=%s" . | quote }}
            {{- with $.Values.telemetry.otlpProtocol }}
            - {{ printf "--otlp-protocol=%s" . | quote }}
            {{- end }}
            {{- with $.Values.telemetry.otlpInterval }}
            - {{ printf "--otlp-interval=%s" . | quote }}
            {{- end }}
            {{- end }}
            {{- range $args }}
            - {{ . | quote }}
            {{- end }}
          env:
            - { name: CAUSEWAY_CONTEXT_DIR, value: /run/causeway/contexts }
            - { name: HOST_IP, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
            {{- with .Values.gateway.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - name: overlay
              containerPort: 7443
              protocol: UDP
              {{- if eq .Values.gateway.exposure.type "HostPort" }}
              hostPort: {{ .Values.gateway.exposure.port }}
              {{- end }}
            {{- if and .Values.gateway.exposure.tcp (eq .Values.gateway.exposure.type "HostPort") }}
            - name: overlay-tcp
              containerPort: 7443
              hostPort: {{ .Values.gateway.exposure.port }}
            {{- end }}
            - { name: metrics, containerPort: 7445 }
          # The API server calls this pod's webhook until it learns that the pod is stopping.
          lifecycle: &pause
            preStop: { exec: { command: [/usr/bin/causeway-controller, pause, --seconds=5] } }
          startupProbe:
            httpGet: { path: /ready, port: metrics }
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 120
          readinessProbe:
            httpGet: { path: /ready, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: { path: /live, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          securityContext: *confined
          resources: {{- toYaml .Values.gateway.resources | nindent 12 }}
          volumeMounts:
            - { name: run, mountPath: /run/causeway }
            - { name: data, mountPath: /var/lib/causeway }
            {{- with $secrets.mounts }}{{ toYaml . | nindent 12 }}{{ end }}
        - name: controller
          image: {{ include "causeway.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/bin/causeway-controller, run]
          args:
            {{- range $common }}
            - {{ . | quote }}
            {{- end }}
            - --context=/run/causeway/contexts/local.toml
            - --token-file=/var/run/secrets/causeway/token
            - {{ printf "--sidecar-image=%s" (include "causeway.image" .) | quote }}
            - --sidecar-pull-policy={{ .Values.image.pullPolicy }}
            {{- range .Values.imagePullSecrets }}
            - {{ printf "--sidecar-pull-secret=%s" .name | quote }}
            {{- end }}
            - {{ printf "--sidecar-cpu=%v" .Values.injector.cpu | quote }}
            - {{ printf "--sidecar-memory=%v" .Values.injector.memory | quote }}
            {{- with .Values.injector.cpuLimit }}
            - {{ printf "--sidecar-cpu-limit=%v" . | quote }}
            {{- end }}
            {{- with .Values.injector.memoryLimit }}
            - {{ printf "--sidecar-memory-limit=%v" . | quote }}
            {{- end }}
            {{- include "causeway.sidecarSettings" . | nindent 12 }}
            {{- $mode := include "causeway.byProfile" (list . "dry-run" "enforce") }}
            - --network-policies={{ .Values.networkPolicy.mode | default $mode }}
            - --webhook-port={{ include "causeway.webhookPort" . }}
            {{- with .Values.clusterDomain }}
            - {{ printf "--cluster-domain=%s" . | quote }}
            {{- end }}
            {{- if .Values.gateway.storage.size }}
            - --persistent
            {{- end }}
            {{- if .Values.agent.enabled }}
            - --agents
            {{- end }}
            {{- with include "causeway.defaults" . }}
            - --defaults={{ . }}
            {{- end }}
            {{- if include "causeway.teamGroups" . }}
            - --team-access
            {{- end }}
            {{- if .Values.requireReferenceGrants }}
            - --reference-grants=require
            {{- end }}
            {{- if (.Values.ingress).enabled }}
            {{- $template := include "causeway.ingressTemplate" . | fromYaml | toJson }}
            - {{ printf "--ingress-template=%s" $template | replace "$" "$$" | quote }}
            {{- end }}
          env: *podInfo
          ports:
            - { name: webhook, containerPort: {{ include "causeway.webhookPort" . }} }
            - { name: ctl-metrics, containerPort: 7447 }
            - { name: dns, containerPort: 7453, protocol: UDP }
            - { name: dns-tcp, containerPort: 7453 }
          lifecycle: *pause
          readinessProbe:
            httpGet: { path: /ready, port: ctl-metrics }
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 3
          livenessProbe:
            httpGet: { path: /live, port: ctl-metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          securityContext: *confined
          resources: {{- toYaml .Values.controller.resources | nindent 12 }}
          volumeMounts:
            - { name: run, mountPath: /run/causeway }
            - { name: join, mountPath: /var/run/secrets/causeway, readOnly: true }
            - name: kubernetes
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
      volumes:
        - name: run
          emptyDir: { medium: Memory, sizeLimit: 96Mi }
        {{- if not .Values.gateway.storage.size }}
        - name: data
          emptyDir: {}
        {{- end }}
        # The usual service-account volume. The gateway container does not mount it.
        - name: kubernetes
          projected:
            sources:
              - serviceAccountToken: { path: token, expirationSeconds: 3607 }
              - configMap: { name: kube-root-ca.crt, items: [{ key: ca.crt, path: ca.crt }] }
              - downwardAPI:
                  items: [{ path: namespace, fieldRef: { fieldPath: metadata.namespace } }]
        - name: join
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  audience: causeway-gateway
                  expirationSeconds: 3600
        {{- with $secrets.volumes }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- include "causeway.scheduling" $gateway | trim | nindent 6 }}
  {{- if .Values.gateway.storage.size }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.gateway.storage.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.gateway.storage.size }} } }
  {{- end }}
---
{{ include "causeway.disruptionBudget" $gateway }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $prefix }}-gateway
  namespace: {{ .Release.Namespace }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "causeway.selector" $gateway | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The overlay, for sidecars, other gateways and other clusters.
    - ports: [{ port: 7443, protocol: UDP }, { port: 7443, protocol: TCP }]
    # The webhook. During an upgrade, pods that are not replaced yet have another port.
    - ports:
        {{- range list (include "causeway.webhookPort" .) "10250" "7450" | uniq }}
        - port: {{ . }}
        {{- end }}
    # Metrics.
    - ports: [{ port: 7445 }, { port: 7447 }]
    # DNS for the cluster set.
    - ports: [{ port: 7453, protocol: UDP }, { port: 7453, protocol: TCP }]
{{- end }}

{{- if .Values.proxy.replicas }}
{{- $prefix := include "causeway.prefix" . }}
{{- $proxy := list . "proxy" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $prefix }}-proxy
  namespace: {{ .Release.Namespace }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $prefix }}-proxy
  namespace: {{ .Release.Namespace }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
  {{- with .Values.proxy.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  replicas: {{ .Values.proxy.replicas }}
  selector:
    matchLabels: {{- include "causeway.selector" $proxy | nindent 6 }}
  template:
    metadata:
      labels:
        # Identifies proxies to the controller.
        causeway.mesh/sidecar: proxy
        {{- include "causeway.podLabels" $proxy | nindent 8 }}
      {{- with .Values.proxy.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ $prefix }}-proxy
      automountServiceAccountToken: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: proxy
          image: {{ include "causeway.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - sidecar
            - --join-with=kubernetes
            - --state-dir=/var/lib/causeway/state
            - --instance=$(POD_UID)
            - "--telemetry=[::]:7446"
            - {{ printf "--log=%s" .Values.injector.log | quote }}
            {{- range $key, $value := .Values.telemetry }}
            {{- if ne (toString $value) "" }}
            - {{ printf "--%s=%v" (kebabcase $key) $value | quote }}
            {{- end }}
            {{- end }}
          env:
            - { name: POD_UID, valueFrom: { fieldRef: { fieldPath: metadata.uid } } }
            # Written by the controller.
            - name: CAUSEWAY_PIN
              valueFrom: { configMapKeyRef: { name: {{ $prefix }}-pin, key: pin } }
          ports: [{ name: metrics, containerPort: 7446 }]
          # Clients without sidecars are routed here until all nodes learn that this pod is
          # stopping.
          lifecycle:
            preStop: { exec: { command: [/usr/bin/causeway-controller, pause, --seconds=5] } }
          readinessProbe: { httpGet: { path: /ready, port: metrics }, periodSeconds: 2 }
          livenessProbe: { httpGet: { path: /live, port: metrics }, periodSeconds: 10 }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources: {{- toYaml .Values.proxy.resources | nindent 12 }}
          volumeMounts:
            - { name: token, mountPath: /var/run/secrets/tokens, readOnly: true }
            - { name: state, mountPath: /var/lib/causeway }
      volumes:
        - name: token
          projected:
            sources:
              - serviceAccountToken: { path: causeway, audience: causeway, expirationSeconds: 3600 }
        - name: state
          emptyDir: { medium: Memory, sizeLimit: 64Mi }
      {{- include "causeway.scheduling" $proxy | trim | nindent 6 }}
---
{{ include "causeway.disruptionBudget" $proxy }}
{{- if .Values.networkPolicy.enabled }}
---
# Proxy ports depend on the Services. This keeps them open under a namespace's default-deny policy.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $prefix }}-proxy
  namespace: {{ .Release.Namespace }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "causeway.selector" $proxy | nindent 6 }}
  policyTypes: [Ingress]
  ingress: [{}]
{{- end }}
{{- end }}

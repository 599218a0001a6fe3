{{- if .Values.proxy.replicas }}
{{- $prefix := include "causeway.prefix" . }}
{{- $proxy := list . "proxy" }}
{{- $secrets := include "causeway.secrets" (.Values.sidecar).config | fromJson }}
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
      securityContext: {{- include "causeway.securityContext" . | nindent 8 }}
      containers:
        - name: proxy
          args:
            - sidecar
            {{- include "causeway.standaloneArgs" (list . (.Values.sidecar).config) | nindent 12 }}
            {{- if (.Values.sidecar).config }}
            # Proxies capture no traffic, so these settings do not apply to them.
            - --outside=pass
            - --inbound.plaintext=ignore
            - --inbound.shared-ports=dry-run
            - --inbound.source-address=loopback
            - --inbound.loopback=expose
            {{- end }}
          env:
            - { name: POD_UID, valueFrom: { fieldRef: { fieldPath: metadata.uid } } }
            - { name: HOST_IP, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
            # Written by the controller.
            - name: CAUSEWAY_PIN
              valueFrom: { configMapKeyRef: { name: {{ $prefix }}-pin, key: pin } }
          resources: {{- toYaml .Values.proxy.resources | nindent 12 }}
          {{- include "causeway.standaloneContainer" (list . 5 $secrets) | nindent 10 }}
      volumes: {{- include "causeway.standaloneVolumes" $secrets | nindent 8 }}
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

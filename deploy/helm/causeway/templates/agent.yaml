{{- if .Values.agent.enabled }}
{{- $prefix := include "causeway.prefix" . }}
{{- $agent := list . "agent" }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $prefix }}-agent
  namespace: {{ .Release.Namespace }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
  {{- with .Values.agent.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector:
    matchLabels: {{- include "causeway.selector" $agent | nindent 6 }}
  updateStrategy: { rollingUpdate: { maxUnavailable: 10% } }
  template:
    metadata:
      labels: {{- include "causeway.podLabels" $agent | nindent 8 }}
      {{- with .Values.agent.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- if .Values.openshift }}
      serviceAccountName: {{ $prefix }}-agent
      {{- end }}
      automountServiceAccountToken: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      # The agent enters the network namespaces of this node's pods.
      hostNetwork: true
      hostPID: true
      containers:
        - name: agent
          image: {{ include "causeway.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/bin/causeway-controller, agent]
          args:
            - {{ printf "--log=%s" .Values.gateway.log | quote }}
            - --log-format={{ .Values.gateway.logFormat }}
            {{- if .Values.agent.raiseSocketBuffers }}
            - --raise-socket-buffers
            {{- end }}
          env:
            - { name: HOST_IP, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
          ports: [{ name: capture, containerPort: 7449, hostPort: 7449 }]
          readinessProbe: { tcpSocket: { port: capture }, periodSeconds: 5, timeoutSeconds: 5 }
          securityContext: { privileged: true, runAsUser: 0, readOnlyRootFilesystem: true }
          resources: {{- toYaml .Values.agent.resources | nindent 12 }}
      {{- include "causeway.scheduling" $agent | trim | nindent 6 }}
{{- if .Values.openshift }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $prefix }}-agent
  namespace: {{ .Release.Namespace }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $prefix }}-agent
  namespace: {{ .Release.Namespace }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:openshift:scc:privileged
subjects:
  - { kind: ServiceAccount, name: {{ $prefix }}-agent, namespace: {{ .Release.Namespace }} }
{{- end }}
{{- end }}

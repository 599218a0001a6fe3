{{/* What the controller creates for each Gateway. It adds the names, ports and the pin. */}}
{{- define "causeway.ingressTemplate" -}}
{{- $ingress := list . "ingress" }}
{{- $values := .Values.ingress }}
{{- $secrets := include "causeway.secrets" $values.config | fromJson }}
{{- $delay := $values.shutdownDelaySeconds | default 30 | int }}
replicas: {{ $values.replicas | default 2 }}
service:
  metadata:
    annotations: {{ ($values.service).annotations | default dict | toJson }}
  spec:
    type: {{ ($values.service).type | default "LoadBalancer" }}
    externalTrafficPolicy: {{ ($values.service).externalTrafficPolicy | default "Local" }}
    ipFamilyPolicy: PreferDualStack
pod:
  metadata:
    labels: {{- include "causeway.podLabels" $ingress | nindent 6 }}
    annotations: {{ $values.podAnnotations | default dict | toJson }}
  spec:
    automountServiceAccountToken: false
    terminationGracePeriodSeconds: {{ add $delay 40 }}
    {{- with .Values.imagePullSecrets }}
    imagePullSecrets: {{ toJson . }}
    {{- end }}
    securityContext:
      {{- include "causeway.securityContext" . | nindent 6 }}
      sysctls: [{ name: net.ipv4.ip_unprivileged_port_start, value: "0" }]
    containers:
      - name: ingress
        args:
          - ingress
          - --from-controller=true
          - --addresses=registry
          {{- include "causeway.standaloneArgs" (list . $values.config) | nindent 10 }}
        env:
          - { name: POD_UID, valueFrom: { fieldRef: { fieldPath: metadata.uid } } }
          - { name: HOST_IP, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
          - { name: CAUSEWAY_PIN }
        resources: {{ $values.resources | default dict | toJson }}
        {{- include "causeway.standaloneContainer" (list . $delay $secrets) | nindent 8 }}
    volumes: {{- include "causeway.standaloneVolumes" $secrets | nindent 6 }}
    {{- include "causeway.scheduling" $ingress | trim | nindent 4 }}
{{- end -}}

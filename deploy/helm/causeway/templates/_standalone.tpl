{{/* What the pods of proxies and ingresses share: a sidecar without an application. */}}

{{/* Takes a list of the root context and the settings as TOML. */}}
{{- define "causeway.standaloneArgs" -}}
- --join-with=kubernetes
- --state-dir=/var/lib/causeway/state
- --instance=$(POD_UID)
- "--telemetry=[::]:7446"
{{- if not (regexMatch `(?m)^\s*overlay\s*=` (toString (last .))) }}
- "--overlay=[::]:7448"
{{- end }}
{{- with (last .) }}
- {{ printf "--config-text=%s" . | quote }}
{{- end }}
{{- if ne (first .).Values.injector.log "info" }}
- {{ printf "--log=%s" (first .).Values.injector.log | quote }}
{{- end }}
{{- range $key, $value := (first .).Values.telemetry }}
{{- if ne (toString $value) "" }}
- {{ printf "--%s=%v" (kebabcase $key) $value | quote }}
{{- end }}
{{- end }}
{{- end -}}

{{/* Takes a list of the root context, the preStop seconds and the result of causeway.secrets. */}}
{{- define "causeway.standaloneContainer" -}}
image: {{ include "causeway.image" (first .) | quote }}
imagePullPolicy: {{ (first .).Values.image.pullPolicy }}
ports: [{ name: metrics, containerPort: 7446 }]
# Clients without sidecars are routed here until all nodes learn that this pod is stopping.
lifecycle:
  preStop:
    exec: { command: [/usr/bin/causeway-controller, pause, --seconds={{ index . 1 }}] }
readinessProbe:
  httpGet: { path: /ready, port: metrics }
  periodSeconds: 2
  timeoutSeconds: 5
livenessProbe:
  httpGet: { path: /live, port: metrics }
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
volumeMounts:
  - { name: token, mountPath: /var/run/secrets/tokens, readOnly: true }
  - { name: state, mountPath: /var/lib/causeway }
  {{- with (last .).mounts }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end -}}

{{- define "causeway.standaloneVolumes" -}}
- name: token
  projected:
    sources:
      - serviceAccountToken: { path: causeway, audience: causeway, expirationSeconds: 3600 }
- name: state
  emptyDir: { medium: Memory, sizeLimit: 64Mi }
{{- with .volumes }}{{ toYaml . | nindent 0 }}{{ end }}
{{- end -}}

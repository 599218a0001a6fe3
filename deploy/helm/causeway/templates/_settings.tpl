{{/*
Settings that several templates share. `helm upgrade --reuse-values` omits the values that an
earlier chart lacked, so they have defaults here too.
*/}}

{{/* Takes a list of the root context and the results for the profiles default and production. */}}
{{- define "causeway.byProfile" -}}
{{- index . (ternary 2 1 (eq (toString (first .).Values.profile) "production")) -}}
{{- end -}}

{{- define "causeway.webhookPort" -}}
{{- .Values.controller.webhookPort | default 10250 -}}
{{- end -}}

{{/* The arguments with the sidecar settings of the mesh. `causeway inject` reads them, too. */}}
{{- define "causeway.sidecarSettings" -}}
- --profile={{ .Values.profile | default "default" }}
{{- with (.Values.sidecar).config }}
- {{ printf "--sidecar-config=%s" . | quote }}
{{- end }}
{{- if ne .Values.injector.log "info" }}
- {{ printf "--sidecar-log=%s" .Values.injector.log | quote }}
{{- end }}
{{- range $key, $value := .Values.telemetry }}
{{- if ne (toString $value) "" }}
- {{ printf "--sidecar-telemetry=%s=%v" (kebabcase $key) $value | quote }}
{{- end }}
{{- end }}
{{- end -}}

{{/* The Secrets whose files a text names outside comments, as JSON with mounts and volumes. */}}
{{- define "causeway.secrets" -}}
{{- $text := regexReplaceAll `("[^"\n]*"|'[^'\n]*')|#.*` (. | default "") "${1}" -}}
{{- $mounts := list -}}
{{- $volumes := list -}}
{{- range $index, $path := regexFindAll "/etc/causeway/secrets/[a-z0-9.-]+" $text -1 | uniq -}}
{{- $name := printf "secret-%d" $index -}}
{{- $mounts = append $mounts (dict "name" $name "mountPath" $path "readOnly" true) -}}
{{- $volumes = append $volumes (dict "name" $name "secret" (dict "secretName" (base $path))) -}}
{{- end -}}
{{- dict "mounts" $mounts "volumes" $volumes | toJson -}}
{{- end -}}

{{/* The security context of unprivileged pods. */}}
{{- define "causeway.securityContext" -}}
runAsNonRoot: true
{{- if not .Values.openshift }}
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
{{- end }}
seccompProfile: { type: RuntimeDefault }
{{- end -}}

{{/* Without quotes, the value is a number. The schema's errors would not show a wrong one. */}}
{{- define "causeway.defaults" -}}
{{- $value := kindIs "invalid" .Values.defaults | ternary "" (toString .Values.defaults) -}}
{{- if not (has $value (list "" "0.2" "0.3")) -}}
{{- fail (printf "defaults is %q: set it to 0.2 or 0.3" $value) -}}
{{- end -}}
{{- $value -}}
{{- end }}

{{/* The groups whose members may use the CLI for their own namespaces, as JSON; empty if none. */}}
{{- define "causeway.teamGroups" -}}
{{- if eq (include "causeway.defaults" .) "0.3" -}}
{{- $groups := dig "groups" (list "system:authenticated") (.Values.teamAccess | default dict) -}}
{{- with $groups }}{{ toJson . }}{{ end -}}
{{- end -}}
{{- end -}}

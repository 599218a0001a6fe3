{{- /* Some providers, such as GKE, allow system priority classes outside kube-system only if a
ResourceQuota names them. */}}
{{- $values := list .Values.gateway }}
{{- if .Values.proxy.replicas }}{{ $values = append $values .Values.proxy }}{{ end }}
{{- if .Values.agent.enabled }}{{ $values = append $values .Values.agent }}{{ end }}
{{- $classes := list }}
{{- range $values }}
{{- if hasPrefix "system-" (.priorityClassName | default "") }}
{{- $classes = append $classes .priorityClassName }}
{{- end }}
{{- end }}
{{- with $classes | uniq | sortAlpha }}
apiVersion: v1
kind: ResourceQuota
metadata:
  name: {{ include "causeway.prefix" $ }}-system-priority
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "causeway.labels" $ | nindent 4 }}
spec:
  # Effectively unlimited.
  hard: { pods: 1G }
  scopeSelector:
    matchExpressions:
      - { scopeName: PriorityClass, operator: In, values: {{ toJson . }} }
{{- end }}

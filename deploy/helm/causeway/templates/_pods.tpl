{{/*
Templates shared by the pods of gateways, proxies and agents. Each takes a list of the root context
and the component's name, which is also the key of its values.
*/}}

{{/* The labels that select the pods of a component. An upgrade cannot change them. */}}
{{- define "causeway.selector" -}}
app.kubernetes.io/name: {{ include "causeway.prefix" (first .) }}-{{ last . }}
{{- end -}}

{{/* The labels of a pod. `causeway --kube-context` finds gateways by their component. */}}
{{- define "causeway.podLabels" -}}
{{ include "causeway.selector" . }}
app.kubernetes.io/component: {{ last . }}
{{ include "causeway.labels" (first .) }}
{{- with (index (first .).Values (last .)).podLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Pod placement. By default, pods other than agents are spread evenly over zones and nodes. */}}
{{- define "causeway.scheduling" -}}
{{- $values := index (first .).Values (last .) -}}
{{- with $values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- range $field := list "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" }}
{{- with index $values $field }}
{{ $field }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- if and (eq (last .) "gateway") (not $values.affinity) }}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm:
          topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {{- include "causeway.selector" . | nindent 14 }}
{{- end }}
{{- if not (or $values.topologySpreadConstraints (eq (last .) "agent")) }}
topologySpreadConstraints:
  {{- $zones := compact (list "topology.kubernetes.io/zone" (first .).Values.faultDomainLabel) }}
  {{- range $key := append $zones "kubernetes.io/hostname" }}
  - maxSkew: 1
    topologyKey: {{ $key }}
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {{- include "causeway.selector" $ | nindent 8 }}
  {{- end }}
{{- end }}
{{- end -}}

{{/* Node drains evict one pod of the component at a time. */}}
{{- define "causeway.disruptionBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "causeway.prefix" (first .) }}-{{ last . }}
  namespace: {{ (first .).Release.Namespace }}
  labels: {{- include "causeway.labels" (first .) | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "causeway.selector" . | nindent 6 }}
{{- end -}}

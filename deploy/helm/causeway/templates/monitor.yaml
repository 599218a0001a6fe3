{{- if .Values.podMonitor.enabled }}
{{- $gateway := dict "name" "gateway" "ports" (list "metrics" "ctl-metrics") }}
{{- $proxy := dict "name" "proxy" "ports" (list "metrics") }}
{{- $sidecar := dict "name" "sidecar" "ports" (list "causeway") "everywhere" true }}
{{- $all := list $gateway }}
{{- if .Values.proxy.replicas }}{{ $all = append $all $proxy }}{{ end }}
{{- if .Values.podMonitor.sidecars }}{{ $all = append $all $sidecar }}{{ end }}
{{- $ingress := dict "name" "ingress" "ports" (list "metrics") "everywhere" "ingress" }}
{{- if (.Values.ingress).enabled }}{{ $all = append $all $ingress }}{{ end }}
{{- range $all }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "causeway.prefix" $ }}-{{ .name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "causeway.labels" $ | nindent 4 }}
    {{- with $.Values.podMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- if .everywhere }}
  namespaceSelector: { any: true }
  selector:
    matchLabels: { causeway.mesh/sidecar: {{ quote .everywhere }} }
  {{- else }}
  selector:
    matchLabels: {{- include "causeway.selector" (list $ .name) | nindent 6 }}
  {{- end }}
  podMetricsEndpoints:
    {{- range .ports }}
    - { port: {{ . }}, path: /metrics, interval: {{ $.Values.podMonitor.interval }} }
    {{- end }}
{{- end }}
{{- end }}

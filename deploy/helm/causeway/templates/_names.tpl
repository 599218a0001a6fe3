{{/* The prefix of all names. Kept short, because pod names are label values (63 characters). */}}
{{- define "causeway.prefix" -}}
{{- $name := .Values.nameOverride | default .Chart.Name -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride -}}
{{- else if contains $name .Release.Name -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $name | trunc 40 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{/* The name of cluster-scoped objects, unique for each installation in a cluster. */}}
{{- define "causeway.clusterwide" -}}
{{- include "causeway.prefix" . }}-{{ .Release.Namespace -}}
{{- end -}}

{{- define "causeway.labels" -}}
app.kubernetes.io/part-of: causeway
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- $chart := printf "%s-%s" .Chart.Name .Chart.Version }}
helm.sh/chart: {{ $chart | replace "+" "_" | trunc 63 | trimSuffix "-" }}
{{- end -}}

{{- define "causeway.image" -}}
{{- if .Values.image.digest -}}
{{- .Values.image.repository }}@{{ .Values.image.digest -}}
{{- else -}}
{{- .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion -}}
{{- end -}}
{{- end -}}

{{/* The value of causeway-controller's --exposure, such as node-port. */}}
{{- define "causeway.exposure" -}}
{{- .Values.gateway.exposure.type | kebabcase -}}
{{- end -}}

apiVersion: causeway.mesh/v1
kind: Federation
metadata:
  name: {{ .Values.name | quote }}
spec:
  {{- toYaml .Values.spec | nindent 2 }}
{{- if .Values.invitation }}
  invitation:
    secretName: {{ .Release.Name }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
data:
  invitation: {{ .Values.invitation | b64enc | quote }}
{{- end }}

{{- if (.Values.ingress).enabled }}
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata:
  name: {{ include "causeway.prefix" . }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
spec:
  controllerName: causeway.mesh/ingress
{{- end }}

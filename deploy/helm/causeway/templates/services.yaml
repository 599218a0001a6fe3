{{- $prefix := include "causeway.prefix" . }}
{{- $gateway := list . "gateway" }}
{{- $exposure := .Values.gateway.exposure }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $prefix }}-gateway
  namespace: {{ .Release.Namespace }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Gateways must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "causeway.selector" $gateway | nindent 4 }}
  ports:
    - { name: overlay, port: 7443, protocol: UDP }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $prefix }}-controller
  namespace: {{ .Release.Namespace }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
spec:
  # Sidecars recognize Service addresses by the addresses of this one.
  ipFamilyPolicy: PreferDualStack
  selector: {{- include "causeway.selector" $gateway | nindent 4 }}
  ports:
    - { name: https, port: 443, targetPort: webhook }
---
# DNS for pods without sidecars. The cluster DNS forwards clusterset.local here.
apiVersion: v1
kind: Service
metadata:
  name: {{ $prefix }}-dns
  namespace: {{ .Release.Namespace }}
  labels: {{- include "causeway.labels" . | nindent 4 }}
spec:
  ipFamilyPolicy: PreferDualStack
  selector: {{- include "causeway.selector" $gateway | nindent 4 }}
  ports:
    - { name: dns, port: 53, targetPort: 7453, protocol: UDP }
    - { name: dns-tcp, port: 53, targetPort: 7453, protocol: TCP }
{{- if has $exposure.type (list "NodePort" "LoadBalancer") }}
{{- if and $exposure.nodePorts (lt (len $exposure.nodePorts) (int .Values.gateway.replicas)) }}
{{- $found := printf "gateway.exposure.nodePorts has %d ports" (len $exposure.nodePorts) }}
{{- $wanted := printf "gateway.replicas is %d" (int .Values.gateway.replicas) }}
{{- fail (printf "%s, but %s: give one port for each gateway, or none" $found $wanted) }}
{{- end }}
{{- if and $exposure.tcp (eq $exposure.type "NodePort") (not $exposure.nodePorts) }}
{{- $found := "gateway.exposure.tcp is true, but gateway.exposure.nodePorts is empty" }}
{{- fail (printf "%s: give one port for each gateway, which UDP and TCP share" $found) }}
{{- end }}
{{- range $replica := until (int .Values.gateway.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  # Named after the pod that it selects.
  name: {{ $prefix }}-gateway-{{ $replica }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "causeway.labels" $ | nindent 4 }}
  {{- with $exposure.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $exposure.type }}
  externalTrafficPolicy: {{ $exposure.externalTrafficPolicy }}
  {{- $defaultPolicy := ternary "PreferDualStack" "" (eq $exposure.type "NodePort") }}
  {{- with $exposure.ipFamilyPolicy | default $defaultPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  {{- if and (eq $exposure.type "LoadBalancer") $exposure.loadBalancerClass }}
  loadBalancerClass: {{ $exposure.loadBalancerClass }}
  {{- end }}
  {{- if and (eq $exposure.type "LoadBalancer") $exposure.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml $exposure.loadBalancerSourceRanges | nindent 4 }}
  {{- end }}
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: {{ $prefix }}-gateway-{{ $replica }}
  ports:
    - name: overlay
      port: {{ $exposure.port }}
      targetPort: 7443
      protocol: UDP
      {{- with $exposure.nodePorts }}
      nodePort: {{ index . $replica }}
      {{- end }}
    {{- if $exposure.tcp }}
    - name: overlay-tcp
      port: {{ $exposure.port }}
      targetPort: 7443
      protocol: TCP
      {{- with $exposure.nodePorts }}
      nodePort: {{ index . $replica }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}

{{- if include "kvfs.hasServers" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "kvfs.selector" . | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "kvfs.selector" . | nindent 4 }}
  ports:
    - { name: s3, port: {{ .Values.service.port }}, targetPort: s3 }
    {{- if (.Values.websites).enabled }}
    - { name: website, port: 8080, targetPort: website }
    {{- end }}
---
# The servers must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-servers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "kvfs.selector" . | nindent 4 }}
  ports:
    - { name: cluster, port: 9002 }
{{- if .Values.ingress.enabled }}
{{- $sites := and (.Values.websites).enabled (.Values.websites).domain }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ .Release.Name }}
  {{- /* By default, ingress-nginx refuses bodies above 1 MiB, and buffers the others. */}}
  {{- $usual := dict "nginx.ingress.kubernetes.io/proxy-body-size" "0" "nginx.ingress.kubernetes.io/proxy-request-buffering" "off" }}
  {{- if (.Values.tls).existingSecret }}
  {{- $_ := set $usual "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS" }}
  {{- end }}
  annotations: {{ mergeOverwrite $usual (.Values.ingress.annotations | default dict) | toJson }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- with .Values.ingress.tlsSecret }}
  tls:
    - hosts: [{{ $.Values.ingress.host | quote }}{{ if $sites }}, "*.{{ $sites }}"{{ end }}]
      secretName: {{ . | quote }}
  {{- end }}
  rules:
    - host: {{ required "set ingress.host" .Values.ingress.host | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ .Release.Name }}
                port: { name: s3 }
    {{- if $sites }}
    - host: "*.{{ $sites }}"
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ .Release.Name }}
                port: { name: website }
    {{- end }}
{{- end }}
{{- if .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
spec:
  selector:
    matchLabels: {{- include "kvfs.selector" . | nindent 6 }}
  endpoints:
    - port: s3
      {{- if (.Values.tls).existingSecret }}
      scheme: https
      tlsConfig:
        serverName: {{ .Values.tls.host | default .Release.Name | quote }}
        ca:
          secret: { name: {{ quote .Values.tls.existingSecret }}, key: {{ .Values.tls.caKey | default "ca.crt" | quote }} }
      {{- end }}
      authorization:
        credentials:
          name: {{ include "kvfs.secret" . }}
          key: KVFS_METRICS_TOKEN
{{- end }}
{{- end }}

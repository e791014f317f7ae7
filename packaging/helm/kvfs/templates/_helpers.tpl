{{- define "kvfs.selector" -}}
app.kubernetes.io/name: kvfs
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "kvfs.secret" -}}
{{ required "set existingSecret to a Secret with the key KVFS_CLUSTER_SECRET" .Values.existingSecret }}
{{- end }}

{{/* The first three pods create the cluster together. */}}
{{- define "kvfs.join" -}}
{{- range $nth := until (int (min 3 .Values.replicas)) -}}
{{ if $nth }},{{ end }}{{ $.Release.Name }}-{{ $nth }}.{{ $.Release.Name }}-servers:9002
{{- end -}}
{{- end }}

{{- define "kvfs.claim" -}}
accessModes: [ReadWriteOnce]
resources:
  requests:
    storage: {{ .size }}
{{- with .storageClass }}
storageClassName: {{ . | quote }}
{{- end }}
{{- end }}

{{/* A container that runs a command as the administrator. */}}
{{- define "kvfs.client" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
envFrom:
  - secretRef:
      name: {{ include "kvfs.secret" . }}
env:
  - { name: KVFS_CLIENT, value: /apply/client.toml }
  - name: KVFS_ACCESS_KEY_ID
    valueFrom:
      secretKeyRef: { name: {{ include "kvfs.secret" . }}, key: KVFS_ROOT_USER }
  - name: KVFS_SECRET_ACCESS_KEY
    valueFrom:
      secretKeyRef: { name: {{ include "kvfs.secret" . }}, key: KVFS_ROOT_PASSWORD }
resources:
  requests: { cpu: 10m, memory: 64Mi }
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
volumeMounts:
  - { name: apply, mountPath: /apply, readOnly: true }
{{- end }}

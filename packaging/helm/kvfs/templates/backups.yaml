{{- range .Values.backups }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $.Release.Name }}-backup-{{ .name }}
spec:
  # Two processes with one key file would end each other's rounds.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels: &labels
      app.kubernetes.io/name: kvfs-backup
      app.kubernetes.io/instance: {{ $.Release.Name }}
      app.kubernetes.io/component: {{ .name | quote }}
  template:
    metadata:
      labels: *labels
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext: {{ include "kvfs.podSecurityContext" $ }}
      imagePullSecrets: {{ toJson $.Values.imagePullSecrets }}
      nodeSelector: {{ toJson $.Values.nodeSelector }}
      tolerations: {{ toJson $.Values.tolerations }}
      containers:
        - name: backup
          image: "{{ $.Values.image.repository }}:{{ $.Values.image.tag | default $.Chart.AppVersion }}"
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args: {{ toJson (concat (list "backup" "run" (.to | default "/target") "--from" .from "--key" "/secret/backup.key") (.args | default list)) }}
          env:
            - { name: TMPDIR, value: /scratch }
            {{- if .to }}
            {{- $secret := .existingSecret }}
            {{- range list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" }}
            - { name: {{ . }}, valueFrom: { secretKeyRef: { name: {{ quote $secret }}, key: {{ . }} } } }
            {{- end }}
            {{- end }}
          resources:
            requests: { cpu: 50m, memory: 256Mi }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
          volumeMounts:
            - { name: secret, mountPath: /secret, readOnly: true }
            - { name: scratch, mountPath: /scratch }
            {{- if .existingClaim }}
            - { name: target, mountPath: /target }
            {{- end }}
      volumes:
        - { name: secret, secret: { secretName: {{ quote .existingSecret }} } }
        # The daily check writes the store's metadata here.
        - { name: scratch, emptyDir: {} }
        {{- with .existingClaim }}
        - { name: target, persistentVolumeClaim: { claimName: {{ quote . }} } }
        {{- end }}
{{- end }}

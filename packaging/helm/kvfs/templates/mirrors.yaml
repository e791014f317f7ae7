{{- range .Values.mirrors }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $.Release.Name }}-mirror-{{ required "each mirror needs a name" .name }}
spec:
  # Two processes of one mirror could overtake each other.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels: &labels
      app.kubernetes.io/name: kvfs-mirror
      app.kubernetes.io/instance: {{ $.Release.Name }}
      app.kubernetes.io/component: {{ .name | quote }}
  template:
    metadata:
      labels: *labels
    spec:
      # A mirror can be killed at any time.
      terminationGracePeriodSeconds: 1
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext: {{ include "kvfs.podSecurityContext" $ }}
      imagePullSecrets: {{ toJson $.Values.imagePullSecrets }}
      nodeSelector: {{ toJson $.Values.nodeSelector }}
      tolerations: {{ toJson $.Values.tolerations }}
      containers:
        - name: mirror
          image: "{{ $.Values.image.repository }}:{{ $.Values.image.tag | default $.Chart.AppVersion }}"
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args: {{ toJson (concat (list "mirror" "--from" (required "each mirror needs `from`" .from) "--to" (required "each mirror needs `to`" .to)) (.args | default list)) }}
          env:
            - { name: KVFS_ENDPOINT, value: {{ include "kvfs.endpoint" $ | quote }} }
            {{- if ($.Values.tls).existingSecret }}
            - { name: KVFS_TLS_CA, value: /ca/ca.crt }
            {{- end }}
          envFrom:
            - secretRef:
                name: {{ required "each mirror needs an existingSecret" .existingSecret }}
          resources:
            requests: { cpu: 50m, memory: 128Mi }
          securityContext: { allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: { drop: [ALL] } }
      {{- if ($.Values.tls).existingSecret }}
          volumeMounts:
            - { name: ca, mountPath: /ca, readOnly: true }
      volumes:
        - {{- include "kvfs.caVolume" $ | nindent 10 }}
      {{- end }}
{{- end }}

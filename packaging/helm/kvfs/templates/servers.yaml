apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "kvfs.selector" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ .Release.Name }}-servers
  # No pod is ready before the others run.
  podManagementPolicy: Parallel
  # `helm upgrade --reuse-values` lacks the values that the earlier chart did not have.
  minReadySeconds: {{ hasKey .Values "minReadySeconds" | ternary .Values.minReadySeconds 30 }}
  selector:
    matchLabels: {{- include "kvfs.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "kvfs.selector" . | nindent 8 }}
    spec:
      # A Service named kvfs would set variables that begin with KVFS_.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      {{- if .Values.onePerHost }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "kvfs.selector" . | nindent 18 }}
      {{- end }}
      containers:
        - name: kvfs
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - server
            {{- range until (int .Values.disks.count) }}
            - /disks/{{ . }}
            {{- end }}
          envFrom:
            - secretRef:
                name: {{ include "kvfs.secret" . }}
          env:
            {{- if not (.Values.env).KVFS_DATA_DIR }}
            - { name: KVFS_DATA_DIR, value: /data }
            {{- end }}
            - name: KVFS_JOIN
              value: {{ include "kvfs.join" . | quote }}
            - name: KVFS_BUCKETS
              value: {{ join "," .Values.buckets | quote }}
            {{- if .Values.oidcCaConfigMap }}
            - { name: KVFS_OIDC_CA_FILE, value: /oidc/ca.crt }
            {{- end }}
            {{- range $name, $value := .Values.env }}
            - name: {{ $name }}
              value: {{ $value | quote }}
            {{- end }}
          ports:
            - { name: s3, containerPort: 9000 }
            - { name: cluster, containerPort: 9002 }
          startupProbe:
            httpGet: { path: /healthz, port: s3 }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /healthz, port: s3 }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /v1/health/serving, port: s3 }
            periodSeconds: 3
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: metadata, mountPath: /data }
            {{- range until (int .Values.disks.count) }}
            - { name: disk-{{ . }}, mountPath: /disks/{{ . }} }
            {{- end }}
      {{- with .Values.oidcCaConfigMap }}
            - { name: oidc, mountPath: /oidc, readOnly: true }
      volumes:
        - name: oidc
          configMap:
            name: {{ . | quote }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: metadata
      spec: {{- include "kvfs.claim" .Values.metadata | nindent 8 }}
    {{- range until (int .Values.disks.count) }}
    - metadata:
        name: disk-{{ . }}
      spec: {{- include "kvfs.claim" $.Values.disks | nindent 8 }}
    {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "kvfs.selector" . | nindent 6 }}

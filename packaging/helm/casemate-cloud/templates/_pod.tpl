{{- define "casemate.labels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* What the front ends and the recovery Job share. */}}
{{- define "casemate.pod" -}}
serviceAccountName: {{ .Release.Name }}
enableServiceLinks: false
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
nodeSelector: {{ toJson .Values.frontEnd.nodeSelector }}
tolerations: {{ toJson .Values.frontEnd.tolerations }}
securityContext:
  runAsNonRoot: true
  {{- if not (include "casemate.assignedIds" .) }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
volumes:
  - name: config
    configMap: {name: {{ .Release.Name }}}
  - name: credentials
    secret: {secretName: {{ quote .Values.credentialsSecret }}, defaultMode: 0440}
  - name: database
    secret: {secretName: {{ quote .Values.databaseSecret }}, defaultMode: 0440}
  {{- with .Values.databaseCaSecret }}
  - name: database-ca
    secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
  {{- end }}
  {{- with .Values.oidcSecret }}
  - name: oidc
    secret: {secretName: {{ quote . }}, defaultMode: 0440}
  {{- end }}
  {{- with .Values.xksSecret }}
  - name: xks
    secret: {secretName: {{ quote . }}, defaultMode: 0440}
  {{- end }}
  {{- with .Values.tlsSecret }}
  - name: tls
    secret: {secretName: {{ quote . }}, defaultMode: 0440}
  {{- end }}
  {{- with (.Values.backup).credentialsSecret }}
  - name: backup
    secret: {secretName: {{ quote . }}, defaultMode: 0440}
  {{- end }}
  {{- with (.Values.backup).caSecret }}
  - name: backup-ca
    secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
  {{- end }}
{{- end }}

{{- define "casemate.container" -}}
name: casemate-cloud
image: {{ quote .Values.image }}
env:
  - {name: CASEMATE_CLOUD_CONFIG, value: /etc/casemate/cloud.toml}
  {{- if .Values.databaseCaSecret }}
  - {name: PGSSLMODE, value: verify-full}
  - {name: PGSSLROOTCERT, value: /run/secrets/database-ca/ca.crt}
  {{- end }}
  {{- if (.Values.backup).credentialsSecret }}
  - {name: AWS_EC2_METADATA_DISABLED, value: "true"}
  {{- end }}
  {{- with .Values.frontEnd.logFormat }}
  - {name: CASEMATE_CLOUD_LOG_FORMAT, value: {{ quote . }}}
  {{- end }}
  {{- with .Values.proxy }}
  {{- if and .url .urlSecret }}{{ fail "proxy.url and proxy.urlSecret exclude each other" }}{{ end }}
  {{- if or .url .urlSecret }}
  - name: HTTPS_PROXY
    {{- if .url }}
    value: {{ quote .url }}
    {{- else }}
    valueFrom: {secretKeyRef: {name: {{ quote .urlSecret }}, key: url}}
    {{- end }}
  - {name: NO_PROXY, value: {{ list ".svc,.cluster.local" (join "," .noProxy) | compact | join "," | quote }}}
  {{- end }}
  {{- end }}
resources: {{ toJson .Values.frontEnd.resources }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
volumeMounts:
  - {name: config, mountPath: /etc/casemate, readOnly: true}
  - {name: credentials, mountPath: /run/secrets/casemate, readOnly: true}
  - {name: database, mountPath: /run/secrets/database, readOnly: true}
  - {name: state, mountPath: /var/lib/casemate}
  {{- if .Values.databaseCaSecret }}
  - {name: database-ca, mountPath: /run/secrets/database-ca, readOnly: true}
  {{- end }}
  {{- if .Values.oidcSecret }}
  - {name: oidc, mountPath: /run/secrets/oidc, readOnly: true}
  {{- end }}
  {{- if .Values.xksSecret }}
  - {name: xks, mountPath: /run/secrets/xks, readOnly: true}
  {{- end }}
  {{- if .Values.tlsSecret }}
  - {name: tls, mountPath: /run/secrets/tls, readOnly: true}
  {{- end }}
  {{- if (.Values.backup).credentialsSecret }}
  - {name: backup, mountPath: /run/secrets/backup, readOnly: true}
  {{- end }}
  {{- if (.Values.backup).caSecret }}
  - {name: backup-ca, mountPath: /run/secrets/backup-ca, readOnly: true}
  {{- end }}
{{- end }}

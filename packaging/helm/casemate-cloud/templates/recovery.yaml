{{- if include "casemate.recovering" . }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-recovery
  labels: {{- include "casemate.labels" . | nindent 4 }}
spec:
  # The first attempt may find a front end that is still stopping.
  backoffLimit: 3
  template:
    metadata:
      labels:
        casemate/role: front-end
    spec:
      restartPolicy: Never
      {{- include "casemate.pod" . | nindent 6 }}
        - name: state
          {{- if .Values.recovery.from }}
          emptyDir: {}
          {{- else }}
          persistentVolumeClaim:
            claimName: {{ .Values.recovery.claim | default (printf "state-%s-0" .Release.Name) | quote }}
          {{- end }}
        - name: recovery-key
          secret: {secretName: {{ quote .Values.recovery.keySecret }}, defaultMode: 0440}
      containers:
        - command:
            - /usr/bin/casemate-cloud
            {{- if .Values.recovery.from }}
            - restore
            - all
            - {{ printf "--from=%s" .Values.recovery.from | quote }}
            {{- else }}
            - cluster
            - recover
            - {{ printf "--backup=/var/lib/casemate/backups/%s" .Values.recovery.backup | quote }}
            {{- end }}
            {{- range .Values.recovery.keyFiles | default (list "recovery.key") }}
            - {{ printf "--recovery-key=/run/secrets/recovery/%s" . | quote }}
            {{- end }}
            {{- range .Values.recovery.passphraseFiles }}
            - {{ printf "--passphrase-file=/run/secrets/recovery/%s" . | quote }}
            {{- end }}
          {{- include "casemate.container" . | nindent 10 }}
            - {name: recovery-key, mountPath: /run/secrets/recovery, readOnly: true}
{{- end }}

{{/* `helm upgrade --reuse-values` omits values that are newer than the release, so each may be missing. Empty output means false. */}}

{{- define "casemate.assignedIds" -}}
{{- $choice := dig "assignedIds" "auto" .Values.AsMap | toString }}
{{- if not (has $choice (list "auto" "true" "false")) }}{{ fail "assignedIds must be auto, true or false" }}{{ end }}
{{- if or (eq $choice "true") (and (eq $choice "auto") (.Capabilities.APIVersions.Has "security.openshift.io/v1")) }}true{{ end }}
{{- end }}

{{- define "casemate.recovering" -}}
{{- if and .Values.recovery.backup .Values.recovery.from }}{{ fail "recovery.backup and recovery.from exclude each other" }}{{ end }}
{{- if or .Values.recovery.backup .Values.recovery.from }}true{{ end }}
{{- end }}

{{/* The size in the front ends' claim template, which Kubernetes does not let an upgrade change. */}}
{{- define "casemate.templateSize" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $claim := (first .spec.volumeClaimTemplates).spec }}
{{- if ne ($claim.storageClassName | default "") $.Values.frontEnd.storageClass }}
{{- fail "frontEnd.storageClass cannot change: existing volumes do not move to another class" }}
{{- end }}
{{- $claim.resources.requests.storage }}
{{- else }}
{{- .Values.frontEnd.volumeSize }}
{{- end }}
{{- end }}

{{/* The keys of [backup] and [trail] that reach the store, from the `backup` values. */}}
{{- define "casemate.storeAccess" -}}
{{- with .endpoint }}
endpoint = {{ toJson . }}
{{- end }}
{{- with .region }}
region = {{ toJson . }}
{{- end }}
{{- if .caSecret }}
ca_file = "/run/secrets/backup-ca/ca.crt"
{{- end }}
{{- if .credentialsSecret }}
credentials_file = "/run/secrets/backup/credentials"
{{- else if .instanceCredentials }}
instance_credentials = true
{{- else }}
{{- fail "set backup.credentialsSecret or backup.instanceCredentials" }}
{{- end }}
{{- end }}

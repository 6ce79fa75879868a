{{/* The values under `backup` as JSON, checked, with the key `to`: where berthd writes, or "" for no backups. */}}
{{- define "berth.backup" -}}
{{- /* With --reuse-values, an upgrade from an earlier chart has none of these. */}}
{{- $backup := dict "enabled" true "intervalSeconds" 21600 "keep" 8 "hostPath" "/var/lib/berth-backups" "claim" "" "s3" dict "to" "" }}
{{- range $key, $value := .Values.backup }}
{{- $_ := set $backup $key $value }}
{{- end }}
{{- range $key, $_ := .Values.server.config }}
{{- if hasPrefix "backup_" $key }}
{{- fail (printf "server.config.%s has no effect; use the values under backup instead" $key) }}
{{- end }}
{{- end }}
{{- $s3 := $backup.s3 }}
{{- if and $s3.url $backup.claim }}
{{- fail "backup.s3.url and backup.claim cannot both be set; remove one of them" }}
{{- else if and $s3.url (not $s3.secret) }}
{{- fail "backup.s3.url needs backup.s3.secret, a Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY" }}
{{- else if and (not $s3.url) (or $s3.secret $s3.endpoint $s3.region) }}
{{- fail "the values under backup.s3 have no effect without backup.s3.url; set it to a URL such as s3://BUCKET/berth" }}
{{- end }}
{{- if not $backup.enabled }}
{{- else if $s3.url }}
{{- $_ := set $backup "to" $s3.url }}
{{- else }}
{{- $_ := set $backup "to" "/var/backups/berth" }}
{{- /* With a storage class the servers are not root, and could not write into a folder of the node. */}}
{{- $_ := set $backup "isOnDataVolume" (and (not $backup.claim) (not (empty .Values.server.storageClass))) }}
{{- end }}
{{- toJson $backup }}
{{- end }}

{{/* `kubectl berth restore` finds the backups by BERTH_BACKUP_TO, and by the volume's name. */}}
{{- define "berth.backupEnv" -}}
{{- $backup := include "berth.backup" . | fromJson }}
{{- if $backup.to }}
- {name: BERTH_BACKUP_TO, value: {{ quote $backup.to }}}
- {name: BERTH_BACKUP_INTERVAL_S, value: {{ include "berth.string" $backup.intervalSeconds }}}
- {name: BERTH_BACKUP_KEEP, value: {{ include "berth.string" $backup.keep }}}
{{- with $backup.s3.secret }}
{{- range $key := list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" }}
- {name: {{ $key }}, valueFrom: {secretKeyRef: {name: {{ quote $backup.s3.secret }}, key: {{ $key }}}}}
{{- end }}
{{- end }}
{{- with $backup.s3.endpoint }}
- {name: AWS_ENDPOINT_URL, value: {{ quote . }}}
{{- end }}
{{- with $backup.s3.region }}
- {name: AWS_REGION, value: {{ quote . }}}
{{- end }}
{{- else }}
- {name: BERTH_BACKUP_IN_DATA_DIR, value: "false"}
{{- end }}
{{- end }}

{{- define "berth.backupMount" -}}
{{- $backup := include "berth.backup" . | fromJson }}
{{- if $backup.isOnDataVolume }}
- {name: data, mountPath: {{ $backup.to }}, subPath: backups}
{{- else if hasPrefix "/" $backup.to }}
- {name: backups, mountPath: {{ $backup.to }}}
{{- end }}
{{- end }}

{{- define "berth.backupVolume" -}}
{{- $backup := include "berth.backup" . | fromJson }}
{{- if or $backup.isOnDataVolume (not (hasPrefix "/" $backup.to)) }}
{{- else if $backup.claim }}
- {name: backups, persistentVolumeClaim: {claimName: {{ quote $backup.claim }}}}
{{- else }}
- {name: backups, hostPath: {path: {{ quote $backup.hostPath }}, type: DirectoryOrCreate}}
{{- end }}
{{- end }}

{{/* The parts of the copy of the claims and settings: eight in each of three slots. */}}
{{- define "berth.copyParts" -}}
{{- range $slot := list "a" "b" "c" }}{{ range until 8 }} {{ $slot }}-{{ . }}{{ end }}{{ end }}
{{- end }}

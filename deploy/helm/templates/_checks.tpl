{{/* Checks that the schema cannot express. Under `helm template`, `lookup` finds nothing, so those that use it pass. */}}

{{- define "raftkv.checkSettings" -}}
{{- $own := include "raftkv.settings" . | fromYaml }}
{{- range $key, $value := .Values.settings }}
{{- if or (hasKey $own $key) (has $key (list "client.requirepass" "cluster.group" "cluster.members" "cluster.rebuild")) }}
{{- fail (printf "settings: the chart sets %s itself. See values.yaml for the value that changes it, if any" $key) }}
{{- end }}
{{- end }}
{{- $machine := get .Values.settings "machine.class" | default "redis" | toString }}
{{- if and (ne $machine "redis") (ne .group "1") }}
{{- fail (printf "groups: the state machine %s cannot be sharded. Set groups=1, or write your commands as an extension" $machine) }}
{{- end }}
{{- end }}

{{- define "raftkv.droppedGroup" -}}
groups: the cluster has shard {{ .group }}, and its keys would be out of reach. First move them away, and run: kubectl --namespace {{ .Release.Namespace }} exec {{ include "raftkv.release" . }}-1 -- raftkv shard remove {{ .group }} --at localhost:6379
{{- end }}

{{/* Group 1's leader notes the cluster's groups in its ConfigMap. */}}
{{- define "raftkv.checkGroups" -}}
{{- $groups := splitList " " (include "raftkv.groups" .) }}
{{- range lookup "v1" "ConfigMap" .Release.Namespace (include "raftkv.release" .) | dig "data" "groups" "1" | splitList " " }}
{{- if not (has . $groups) }}
{{- fail (include "raftkv.droppedGroup" (set (omit $) "group" .)) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The claim template of a StatefulSet is immutable, and the API server's error names no way out. */}}
{{- define "raftkv.checkStorage" -}}
{{- $kubectl := printf "kubectl --namespace %s" .Release.Namespace }}
{{- $names := list }}
{{- range splitList " " (include "raftkv.groups" .) }}
{{- $names = append $names (printf "raftkv%s" (include "raftkv.suffix" (dict "group" .))) }}
{{- end }}
{{- $selector := printf "--selector 'app.kubernetes.io/instance=%s,app.kubernetes.io/name in (%s)'" (include "raftkv.release" .) (join "," $names) }}
{{- $size := include "raftkv.text" .Values.storage.size }}
{{- $expand := printf `%s patch $(%s get pvc %s --output name) --patch '{"spec":{"resources":{"requests":{"storage":"%s"}}}}'` $kubectl $kubectl $selector $size }}
{{- $orphan := printf "%s delete statefulset %s --cascade=orphan" $kubectl $selector }}
{{- range lookup "apps/v1" "StatefulSet" .Release.Namespace (include "raftkv.name" .) | dig "spec" "volumeClaimTemplates" list }}
{{- $present := .spec.resources.requests.storage }}
{{- $class := .spec.storageClassName | default "" }}
{{- $growth := sub (include "raftkv.bytes" $size) (include "raftkv.bytes" $present) }}
{{- if or (lt $growth 0) (ne $class ($.Values.storage.className | default "")) }}
{{- fail (printf "storage: existing volumes cannot shrink or change their class. Nothing was changed. Set storage.size=%s,storage.className=%s. To change only future volumes, run this, which stops no pod, and repeat the upgrade:\n  %s\n" $present $class $orphan) }}
{{- else if gt $growth 0 }}
{{- fail (printf "storage.size: Helm cannot expand volumes from %s to %s. Nothing was changed. Run these commands, which stop no pod, and repeat the upgrade:\n  %s\n  %s\n" $present $size $expand $orphan) }}
{{- end }}
{{- end }}
{{- end }}

{{/* The ca.crt of the Secret .secret. Empty if there is none. */}}
{{- define "raftkv.ca" -}}
{{ lookup "v1" "Secret" .namespace .secret | dig "data" "ca.crt" "" | b64dec }}
{{- end }}

{{/* Not empty if the PEM text .bundle has a certificate of the PEM text .ca. */}}
{{- define "raftkv.trusts" -}}
{{- range regexFindAll "BEGINCERTIFICATE-+[^-]+" (nospace .ca) -1 }}
{{- if contains . (nospace $.bundle) }}yes{{ end }}
{{- end }}
{{- end }}

{{/* Updated pods and the others must trust each other, or the update stalls. Pod 1 is the last to be updated. */}}
{{- define "raftkv.checkTrust" -}}
{{- $pod := lookup "v1" "Pod" .Release.Namespace (printf "%s-1" (include "raftkv.name" .)) }}
{{- $hasPeers := or (gt (int .Values.replicas) 1) (ne (include "raftkv.groups" .) "1") }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $pod }}
{{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
{{- end }}
{{- if and $isReady $hasPeers }}
{{- $old := dict "namespace" .Release.Namespace "bundle" (dig "metadata" "annotations" "raftkv/ca-bundle" "" $pod) }}
{{- range $pod.spec.volumes }}
{{- if eq .name "tls" }}
{{- $_ := set $old "secret" .secret.secretName }}
{{- end }}
{{- end }}
{{- $new := dict "namespace" .Release.Namespace "bundle" (.Values.tls.caBundle | default "") "secret" (include "raftkv.tlsSecret" .) }}
{{- $oldCa := include "raftkv.ca" $old }}
{{- $newCa := include "raftkv.ca" $new }}
{{- if and $oldCa (not (deepEqual $old $new)) }}
{{- if not $newCa }}
{{- fail (printf "tls: the Secret %s does not exist, or has no ca.crt. Nothing was changed. Create it before the upgrade" $new.secret) }}
{{- end }}
{{- $oldTrustsNew := include "raftkv.trusts" (dict "bundle" ($old.bundle | default $oldCa) "ca" $newCa) }}
{{- $newTrustsOld := include "raftkv.trusts" (dict "bundle" ($new.bundle | default $newCa) "ca" $oldCa) }}
{{- if not (and $oldTrustsNew $newTrustsOld) }}
{{- fail (printf "tls: the running pods (Secret %s) and the updated pods (Secret %s) would not trust each other. Nothing was changed. Change the CA in three upgrades, each with --wait: set tls.caBundle to the ca.crt of both Secrets, then change tls.existingSecret, then clear tls.caBundle. See docs/operations/kubernetes.md#change-the-ca" $old.secret $new.secret) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

apiVersion: v1
kind: Service
metadata:
  {{- include "raftkv.metadata" . | nindent 2 }}
spec:
  ipFamilyPolicy: PreferDualStack
  {{- $affinity := .Values.sessionAffinity | default "ClientIP" }}
  sessionAffinity: {{ $affinity }}
  {{- if eq $affinity "ClientIP" }}
  # The maximum. It counts from a client's last new connection, even while older ones are open.
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 86400}}
  {{- end }}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
    - {name: http, port: 9001, targetPort: http}
  selector:
    {{- include "raftkv.serviceSelector" . | nindent 4 }}
---
# Gives each pod its name. Members must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "raftkv.release" . }}-members
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "raftkv.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - {name: peer, port: 8001, targetPort: peer}
  selector:
    {{- include "raftkv.serviceSelector" . | nindent 4 }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "raftkv.metadata" . | nindent 2 }}
spec:
  podSelector:
    {{- include "raftkv.podSelector" . | nindent 4 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 6379}, {port: 9001}]
    - ports: [{port: 8001}]
      from:
        - podSelector:
            {{- include "raftkv.podSelector" . | nindent 12 }}

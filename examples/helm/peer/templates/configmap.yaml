apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  cluster.toml: |
    [cluster]
    seeds = {{ prepend .Values.seeds .Release.Name | toJson }}
    key_file = "/etc/peer/peer.key"

    [peer]
    datacenter = {{ .Values.datacenter | quote }}

    [listen]
    # The probes connect to the pod's address. On any address but loopback, this listener uses HTTPS.
    http = "0.0.0.0:7422"

    [access]
    # Sidecars and `kubectl port-forward` share the pod's loopback interface.
    loopback = "tokens"
    {{- with .Values.extraConfig }}
    {{- . | nindent 4 }}
    {{- end }}

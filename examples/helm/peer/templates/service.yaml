# Headless, so that the name resolves to every pod. The peers of this release use it as their seed.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: peer
    app.kubernetes.io/instance: {{ .Release.Name }}
  ports:
    - { name: peer, port: 7420, protocol: UDP }
    - { name: peer-tcp, port: 7420, protocol: TCP }
    - { name: https, port: 7422 }

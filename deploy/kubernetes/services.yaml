# The seed through which nodes join the mesh.
apiVersion: v1
kind: Service
metadata:
  name: meshwork-peers
  labels: {app.kubernetes.io/name: meshwork}
spec:
  clusterIP: None
  # Lets the first pods find each other before their readiness probes have passed.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: meshwork}
  ports:
    - {name: gossip-udp, port: 7946, targetPort: gossip-udp, protocol: UDP}
    - {name: gossip-tcp, port: 7946, targetPort: gossip-tcp}
---
# The dashboard and the HTTP API.
apiVersion: v1
kind: Service
metadata:
  name: meshwork
  labels: {app.kubernetes.io/name: meshwork}
spec:
  selector: {app.kubernetes.io/name: meshwork}
  ports:
    - {name: http, port: 9464, targetPort: http}

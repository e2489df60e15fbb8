# The seed through which nodes join the mesh.
apiVersion: v1
kind: Service
metadata:
  name: meshwork-peers
  labels: {app.kubernetes.io/name: meshwork}
spec:
  clusterIP: None
  # A node is not ready until it has joined, so the first pods must find each other before that.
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

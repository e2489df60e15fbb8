# Makes the Prometheus Operator scrape every pod, ready or not, with the read-only token.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: meshwork
  labels: {app.kubernetes.io/name: meshwork}
spec:
  # Sets job="meshwork", which the alerts and scaled-object.yaml expect.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {app.kubernetes.io/name: meshwork}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      interval: 15s
      authorization:
        credentials: {name: meshwork, key: read.token}

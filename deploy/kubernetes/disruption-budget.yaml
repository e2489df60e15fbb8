apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: meshwork
  labels: {app.kubernetes.io/name: meshwork}
spec:
  maxUnavailable: 1
  # No pod is ready during a database outage, which must not block the draining of machines.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: meshwork}

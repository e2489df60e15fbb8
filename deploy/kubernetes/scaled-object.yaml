# Makes KEDA scale the Deployment with the backlog.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: meshwork
  labels: {app.kubernetes.io/name: meshwork}
spec:
  scaleTargetRef: {name: meshwork}
  # Never scale to zero: the nodes themselves export the backlog and enqueue periodic jobs.
  minReplicaCount: 2
  # Each pod needs three connections to the database.
  maxReplicaCount: 10
  advanced:
    horizontalPodAutoscalerConfig:
      behavior:
        # Removing a pod interrupts the jobs that outlast drain_limit, so shrink slowly.
        scaleDown:
          stabilizationWindowSeconds: 300
          policies: [{type: Pods, value: 1, periodSeconds: 60}]
  triggers:
    - type: prometheus
      metadata:
        serverAddress: http://prometheus-operated.monitoring:9090
        # The due and running jobs of the queues that are not paused. Every node exports the same counts,
        # hence `max`. Running jobs count so that busy pods are kept. The last line covers an empty backlog.
        query: |
          sum(max by (queue, state) (
            meshwork_queue_jobs{job="meshwork", state=~"due|running"}
            unless on (instance, queue) meshwork_queue_paused == 1
            unless on (instance) meshwork_store_up == 0
          ))
          or 0 * max(meshwork_queue_counts_age_seconds{job="meshwork"} unless on (instance) meshwork_store_up == 0)
        # Jobs per pod. This equals `slots`, so that every job gets a slot. Raise it to tolerate a backlog.
        threshold: "8"
        # If no node is scraped or none reaches the store, keep the number of pods.
        ignoreNullValues: "false"

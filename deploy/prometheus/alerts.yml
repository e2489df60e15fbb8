# Alerts for the nodes of one mesh, scraped as the job `meshwork`. The times suit jobs that should begin within seconds.
groups:
  - name: meshwork
    rules:
      - alert: MeshworkNodeDown
        expr: up{job="meshwork"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gives no metrics"
          action: Read the last lines of its log, which say why it stopped, and start it again. Others have taken its jobs over.

      - alert: MeshworkNodeIsolated
        expr: meshwork_isolated == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "No member answers {{ $labels.node }}"
          action: Check that its gossip port is open for UDP and TCP, and that it has the key of the mesh.

      - alert: MeshworkMeshSplit
        expr: min(meshwork_members) < count(meshwork_members)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Some nodes that run do not see all others
          action: Compare `meshwork status` of two nodes; check seeds, keys and firewalls. Jobs are safe, but less evenly shared.

      - alert: MeshworkWrongKey
        expr: rate(meshwork_datagrams_wrong_key_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is sent datagrams with a key that it lacks"
          action: Its log names the sender. Finish the rotation there (docs/SECURITY.md), or stop that process.

      - alert: MeshworkLeaseLost
        expr: increase(meshwork_leases_lost_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} lost its lease, and its running jobs were cut off"
          action: The database did not answer for a term, or the process was stopped. Look at both; raise lease_term if such pauses are normal.

      - alert: MeshworkStoreSlow
        expr: histogram_quantile(0.9, sum by (node, le) (rate(meshwork_claim_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Claims of {{ $labels.node }} take {{ $value | humanizeDuration }}"
          action: Look for long transactions, a slow or full disk, and in PostgreSQL a vacuum that does not keep up.

      - alert: MeshworkJobsWait
        expr: histogram_quantile(0.5, sum by (tenant, le) (rate(meshwork_tenant_wait_seconds_bucket[5m]))) > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Jobs of {{ $labels.tenant }} wait for {{ $value | humanizeDuration }}"
          action: If all slots are in use, add slots or nodes. If not, raise the concurrency or the rate of the tenant or its handlers.

      - alert: MeshworkNothingBegins
        expr: meshwork_deque_jobs > 0 and rate(meshwork_jobs_started_total[5m]) == 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "Jobs wait on {{ $labels.node }}, and none begins"
          action: See what holds the slots by `meshwork jobs --state running`; cancel it, and give its handler a shorter timeout.

      - alert: MeshworkHandlerUnserved
        expr: max(meshwork_handlers_unserved) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Jobs wait for a handler that no node has
          action: "`meshwork status` names it. Deploy a version that has it, or cancel its jobs."

      - alert: MeshworkHandlerFails
        expr: >
          sum by (handler) (rate(meshwork_handler_failed_total[5m]))
          / sum by (handler) (rate(meshwork_handler_run_seconds_count[5m])) > 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the attempts of {{ $labels.handler }} fail"
          action: Read the errors by `meshwork jobs --state failed`. `meshwork pause` keeps a queue from using its attempts up.

      - alert: MeshworkJobsDead
        expr: sum(increase(meshwork_jobs_failed_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Jobs have failed for good
          action: "`meshwork dead` groups them by error. Mend the cause, then `meshwork retry --dead`."

      - alert: MeshworkTenantShed
        expr: sum by (tenant) (rate(meshwork_tenant_shed_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Jobs of {{ $labels.tenant }} are refused"
          action: It sends more than its share can run. Slow its callers down, or raise its weight or its wait_max.

      # The tenant that has most of a node's slots, or keeps half a thread busy, while one that has neither waits.
      # Waits count when a job begins: where none does, MeshworkNothingBegins fires instead.
      - record: node_tenant:meshwork_dominance:ratio5m
        expr: >
          max by (node, tenant) (
            rate(meshwork_tenant_run_seconds_total[5m]) / ignoring (tenant) group_left meshwork_slots > 0.5
            or rate(meshwork_tenant_busy_seconds_total{tenant!="other"}[5m]) > 0.5
          )
      - alert: MeshworkTenantDelaysOthers
        expr: >
          node_tenant:meshwork_dominance:ratio5m and on (node) (
            histogram_quantile(0.99, sum by (node, tenant, le) (rate(meshwork_tenant_wait_seconds_bucket[5m]))) > 1
            unless node_tenant:meshwork_dominance:ratio5m
          )
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.tenant }} delays other tenants on {{ $labels.node }}"
          action: Give it a concurrency below the slots of the node. If the log says that its handler keeps a thread, use job_blocking.

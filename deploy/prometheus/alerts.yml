# Alerts for the nodes of one mesh. They assume that Prometheus scrapes the nodes as the job `meshwork`.
# The thresholds suit jobs that should start within seconds.
# A quantile is exact only at the bound of a bucket, so choose a value of the label `le` as its threshold.
groups:
  - name: meshwork
    rules:
      - alert: MeshworkNodeDown
        expr: up{job="meshwork"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          action: If the node has stopped, find the reason in the last lines of its log and restart it. Other nodes take over the jobs of a stopped node.

      # With service discovery, a node that is gone has no `up` series, and no node is left to export the backlog.
      - alert: MeshworkNoNodes
        expr: absent(up{job="meshwork"} == 1) or max(meshwork_attention{kind="no_nodes"} unless on (instance) meshwork_store_up == 0) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No node is taking jobs, or none can be scraped
          action: Run `meshwork nodes`. If it lists no node that is alive, start one. Jobs wait in the store meanwhile.

      - alert: MeshworkNodeIsolated
        expr: meshwork_isolated == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} gets no replies from any other member"
          action: Check that the node's gossip port is open for UDP and TCP, and that it uses the same key as the other nodes.

      # Replicas without any links are no fault. Remove this alert if only some nodes are meant to be linked.
      - alert: MeshworkMeshSplit
        expr: min(meshwork_members) < count(meshwork_members) and max(meshwork_members) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Some running nodes do not see all other nodes
          action: Run `meshwork nodes` to see which nodes are linked, then check addresses, keys and firewalls. The others keep working through the store.

      - alert: MeshworkWrongKey
        expr: rate(meshwork_datagrams_wrong_key_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is receiving datagrams that use an unknown key"
          action: Find the sender in the node's log. Finish the key rotation on the sender (docs/reference/encryption.md), or stop the sending process.

      - alert: MeshworkLeaseLost
        expr: increase(meshwork_leases_lost_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} lost its lease and aborted its running jobs"
          action: Either the database did not respond for a whole lease term, or the node's process was suspended. Check both. If such pauses are normal, increase lease_term.

      - alert: MeshworkStoreSlow
        expr: histogram_quantile(0.9, sum by (node, le) (rate(meshwork_claim_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} takes over 500 ms to claim jobs from the store (p90)"
          action: Check the database for long transactions and for a slow or full disk. On PostgreSQL, also check that vacuum is keeping up.

      - alert: MeshworkPruningLags
        expr: meshwork_prune_lag_seconds > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is not keeping up with deleting old {{ $labels.state }} jobs"
          action: Look for failed deletions in its log and for an overloaded database, as `meshwork runbook pruning-lags` explains.

      - alert: MeshworkJobsWait
        expr: histogram_quantile(0.5, sum by (tenant, le) (rate(meshwork_tenant_wait_seconds_bucket[5m]))) > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Jobs of tenant {{ $labels.tenant }} wait over a minute before they start (median)"
          action: If all slots are in use, add slots or nodes. Otherwise, raise the concurrency limit or rate limit of the tenant or its handlers.

      - alert: MeshworkNothingBegins
        expr: meshwork_deque_jobs > 0 and rate(meshwork_jobs_started_total[5m]) == 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} has queued jobs but is not starting any"
          action: Run `meshwork jobs --status running` to find the jobs that hold the slots. Cancel the stuck jobs, and give their handlers a shorter timeout.

      - alert: MeshworkNodeQuarantined
        expr: meshwork_quarantines > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} fails jobs that succeed on other nodes, and has stopped taking them"
          action: Run `meshwork status` on that node to find the handler, and read the errors in its log. The node resumes by itself once the cause is fixed.

      - alert: MeshworkHandlerUnserved
        expr: max(meshwork_handlers_unserved or meshwork_attention{kind="unserved"}) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: Jobs are waiting that no node can run
          action: Find the handler on the dashboard's overview or with `meshwork status`. Start a node that has the handler and serves its queue, or cancel its jobs.

      - alert: MeshworkHandlerFails
        expr: >
          sum by (handler) (rate(meshwork_handler_failed_total[5m]))
          / sum by (handler) (rate(meshwork_handler_run_seconds_count[5m])) > 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Handler {{ $labels.handler }} is failing {{ $value | humanizePercentage }} of its attempts"
          action: Run `meshwork jobs --status retrying` to see the errors. To keep jobs from using up their attempts while you fix the cause, pause their queue with `meshwork pause`.

      - alert: MeshworkJobsDead
        expr: sum(increase(meshwork_jobs_failed_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Jobs have failed permanently
          action: "Run `meshwork dead` to see the jobs grouped by error. Fix the cause, then run `meshwork retry --dead`."

      - alert: MeshworkTenantShed
        expr: sum by (tenant) (rate(meshwork_tenant_shed_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "New jobs of tenant {{ $labels.tenant }} are being rejected (load shedding)"
          action: The tenant enqueues jobs faster than its share of the slots can run them. Slow down its producers, or increase its weight or its wait_max.

      # A tenant is dominant on a node if it holds more than half of the slots, or keeps a thread busy
      # more than half of the time. The alert below fires if a tenant that is not dominant has long waits
      # on that node. Waits are measured when a job starts, so if no job starts, MeshworkNothingBegins
      # fires instead.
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
          summary: "Tenant {{ $labels.tenant }} is delaying other tenants on {{ $labels.node }}"
          action: Set the tenant's concurrency limit below the node's number of slots. If the log reports that one of its handlers blocks a thread, register that handler with job_blocking.

      # The alert above is about jobs that wait to start. This one is about running handlers that wait for their
      # thread. It names a tenant whose polls of 100 ms or more add up to 5 % of the time, on a node that runs
      # other tenants too. Without such a tenant, it names the busiest one if another's mean delay exceeds 100 ms.
      # The mean alone would miss bursts, because a stalled thread does not notice that timers and sockets are ready.
      - record: node_tenant:meshwork_busiest:ratio5m
        expr: topk by (node) (1, sum by (node, tenant) (rate(meshwork_tenant_busy_seconds_total[5m]))) > 0.5
      - alert: MeshworkBystandersDelayed
        expr: >
          (
            sum by (node, tenant) (rate(meshwork_tenant_stall_seconds_total[5m])) > 0.05
            and on (node) count by (node) (rate(meshwork_tenant_polls_total[5m]) > 0) > 1
          ) or on (node) (
            node_tenant:meshwork_busiest:ratio5m and on (node) (
              rate(meshwork_tenant_scheduling_delay_seconds_total[5m]) / rate(meshwork_tenant_polls_total[5m]) > 0.1
              unless on (node, tenant) node_tenant:meshwork_busiest:ratio5m
            )
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Tenant {{ $labels.tenant }} delays the running handlers of other tenants on {{ $labels.node }} by 100 ms or more"
          action: Find the tenant's handler with `meshwork jobs --status running`. Make it yield between pieces of work, register it with job_blocking, or limit the tenant's concurrency. If it does little work, check the machine's CPU load.

      # The same alert for the tenants of a web server, which `register_web_tenants` exports. A tenant that
      # uses a tenth of a thread is not a bystander, because it may be waiting behind its own requests.
      - alert: MeshworkBystandersDelayed
        expr: >
          (
            rate(meshwork_web_tenant_stall_seconds_total[5m]) > 0.05
            and on (instance) count by (instance) (rate(meshwork_web_tenant_polls_total[5m]) > 0) > 1
          ) or on (instance) (
            topk by (instance) (1, rate(meshwork_web_tenant_busy_seconds_total{tenant!="other"}[5m])) > 0.5
            and on (instance) (
              rate(meshwork_web_tenant_scheduling_delay_seconds_total[5m]) / rate(meshwork_web_tenant_polls_total[5m]) > 0.1
              unless rate(meshwork_web_tenant_busy_seconds_total{tenant!="other"}[5m]) > 0.1
            )
          )
        for: 1m
        labels: {severity: critical, resource: web}
        annotations:
          summary: "Tenant {{ $labels.tenant }} delays the web requests of other tenants on {{ $labels.instance }} by 100 ms or more"
          action: Make the tenant's handlers yield, or lower tenant_max, as `meshwork runbook bystanders-delayed` explains.

      # The same alert for the store. All nodes share it, so the two tenants may be on different nodes.
      # The rate of a tenant's summed waits is its mean backlog of operations, and the alert names the tenant
      # with the largest one. A bystander is a tenant whose own backlog, even while it waits, is less than a
      # fifth of that on every node. The alert fires if a tenth of a bystander's operations take over 100 ms.
      # It needs 20 operations of that bystander, so that one slow commit cannot raise it.
      - record: node_tenant:meshwork_store_backlog:mean5m
        expr: sum by (node, tenant) (rate(meshwork_tenant_store_wait_seconds_sum[5m]))
      - alert: MeshworkBystandersDelayed
        expr: >
          topk(1, max by (tenant) (node_tenant:meshwork_store_backlog:mean5m)) > on () group_left 5 * min(
            max by (tenant) (
              node_tenant:meshwork_store_backlog:mean5m
              / (sum by (node, tenant) (rate(meshwork_tenant_store_pending_seconds_total[5m])) > 0)
            ) and on (tenant)
            histogram_quantile(0.9, sum by (node, tenant, le) (rate(meshwork_tenant_store_wait_seconds_bucket[5m]))) > 0.1
            and on (tenant) sum by (tenant) (increase(meshwork_tenant_store_wait_seconds_count[5m])) >= 20
          )
        for: 1m
        labels: {severity: critical, resource: store}
        annotations:
          summary: "Other tenants wait 100 ms or more for the store while tenant {{ $labels.tenant }} loads it"
          action: Slow down the tenant's producers, and check the database, as `meshwork runbook bystanders-delayed` explains.

  # Every node exports the same queue and attention gauges for the whole mesh. Combine them with `max`, never
  # with `sum`. A node that cannot reach the store keeps exporting its last values.
  - name: meshwork-queues
    rules:
      - alert: MeshworkQueuePaused
        expr: >
          max by (queue) (
            meshwork_queue_jobs{state="due"} and on (instance, queue) meshwork_queue_paused == 1
            unless on (instance) meshwork_store_up == 0
          ) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} is paused, and {{ $value }} jobs are due"
          action: If the pause was forgotten, resume the queue on the dashboard or with `meshwork resume`. If it is intended, silence this alert for the queue.

      - alert: MeshworkBacklogOld
        expr: >
          max by (queue) (
            meshwork_queue_oldest_due_seconds unless on (instance, queue) meshwork_queue_paused == 1
            unless on (instance) meshwork_store_up == 0
          ) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The oldest job of queue {{ $labels.queue }} has been due for {{ $value | humanizeDuration }}"
          action: Look on the dashboard's overview for a limit or a missing handler that holds the jobs back. If there is none and all slots are in use, add slots or nodes.

      # An estimate can jump by thousands although no job has died. It must therefore have grown by a quarter,
      # and the nodes' exact counters must confirm that jobs are dying.
      - alert: MeshworkDeadJobsGrowing
        expr: >
          max by (queue) (meshwork_queue_jobs{state="dead"}) - max by (queue) (meshwork_queue_jobs{state="dead"} offset 1h) > 100
          unless on (queue) (
            max by (queue) (meshwork_queue_jobs{state="dead"}) < 1.25 * max by (queue) (meshwork_queue_jobs{state="dead"} offset 1h)
            and on (queue) max_over_time(meshwork_queue_estimated[65m]) == 1
          )
          unless on (queue) (
            max_over_time(meshwork_queue_estimated[65m]) == 1
            unless on () sum(increase(meshwork_jobs_failed_total[1h])) > 100
          )
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Queue {{ $labels.queue }} has {{ $value }} more dead jobs than an hour ago"
          action: Run `meshwork dead` to see the jobs grouped by error. Pause the queue with `meshwork pause` while you fix the cause, then retry the jobs.

      # MeshworkNodeQuarantined is more specific, because it names the node.
      - alert: MeshworkNodeFailing
        expr: max(meshwork_attention{kind="failing_node"}) > 0 unless on () meshwork_quarantines > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A node is failing far more jobs than its peers
          action: Run `meshwork nodes` to find the node and its latest error. Fix its machine, or take it out of service with `meshwork drain`.

      - alert: MeshworkFlowsHalted
        expr: max(meshwork_halted_flows) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Flows are halted, and wait for an operator
          action: Read the errors with `meshwork jobs --halted`, fix the cause, and run `meshwork retry --halted`. Cancel a flow to compensate it instead.

      - alert: MeshworkCompensationDead
        expr: max(meshwork_attention{kind="dead_compensation"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A compensation is dead, so a step of a flow has not been undone
          action: Run `meshwork status` to find the job and its error. Fix the cause and retry it, as `meshwork runbook dead-compensation` explains.

      # The search for such actors is bounded, so a single count may miss them.
      - alert: MeshworkActorsUnreadable
        expr: max(max_over_time(meshwork_unreadable_actors[3m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Messages wait because no node can read the state of their actors
          action: Read the error on the overview or with `meshwork actors`. Deploy a release that can read the states, or replace them, as `meshwork runbook unreadable-actor` explains.

      - alert: MeshworkSingletonFailing
        expr: max(meshwork_attention{kind="failing_singleton"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A singleton is halted or keeps failing
          action: Run `meshwork singletons` to find it and its error. Fix the cause, and run `meshwork singletons NAME --resume`.

      - alert: MeshworkJobsStuck
        expr: max(max_over_time(meshwork_attention{kind="stuck_job"}[1m])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Jobs, flows or messages keep failing
          action: Run `meshwork status` to find the handler and its error. Fix the cause or roll back, as `meshwork runbook stuck-job` explains.

      - alert: MeshworkKeyBlocked
        expr: max(meshwork_attention{kind="blocked_key"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Jobs or messages wait behind one that is not about to run
          action: Run `meshwork status` to find that job. Signal it, run it now or cancel it. If your flows hold their keys for long by design, remove this alert.

      - alert: MeshworkQueueStalled
        expr: max(meshwork_attention{kind="stalled_queue"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A queue has due jobs but finishes none
          action: Run `meshwork status` to find the queue and the cause. Cancel the jobs that hang, or add slots.

      - alert: MeshworkSingletonAbsent
        expr: max(max_over_time(meshwork_attention{kind="absent_singleton"}[1m])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A singleton is not running on any node
          action: Run `meshwork singletons` to find it, and start a node that registers it. If you have removed it, run `meshwork singletons NAME --resume`.

      - alert: MeshworkScheduleMissed
        expr: max(meshwork_attention{kind="missed_schedule"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A schedule has missed a tick
          action: Run `meshwork schedules` to find it, and check that a running node declares it. If you need the run, use `meshwork schedules trigger`.

      - alert: MeshworkStoreDown
        expr: max(meshwork_store_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node can reach the store
          action: Do not stop the nodes; they resume by themselves. Bring the database back or promote a standby, as `meshwork runbook store-unavailable` explains.

      - alert: MeshworkStoreUnreachable
        expr: meshwork_store_up == 0 and on () max(meshwork_store_up) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} cannot reach the store, but other nodes can"
          action: Read the error in the node's log. Check its network, its password and the database's limit on connections.

      # The alerts above cover nodes that cannot reach the store.
      - alert: MeshworkCountsStale
        expr: max(meshwork_queue_counts_age_seconds unless on (instance) meshwork_store_up == 0) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The queue counts are {{ $value | humanizeDuration }} old"
          action: Alerts and autoscaling are using outdated counts. Look on the dashboard's overview for the store's error, and check whether the database is overloaded.

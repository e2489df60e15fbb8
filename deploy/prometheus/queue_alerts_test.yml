# promtool test rules queue_alerts_test.yml
# The instances `a` and `b` both export the mesh-wide gauges, so a rule that sums them reports a wrong value.
rule_files: [alerts.yml]
tests:
  # `mail` is paused with a backlog, `empty` is paused without one, `slow` falls behind, and `busy` keeps up.
  # The instance `c` cannot reach the store, so its values are outdated.
  - interval: 1m
    input_series:
      - {series: 'meshwork_store_up{instance="c",node="c"}', values: 0+0x40}
      - {series: 'meshwork_queue_jobs{instance="c",queue="slow",state="due"}', values: 7+0x40}
      - {series: 'meshwork_queue_paused{instance="c",queue="slow"}', values: 1+0x40}
      - {series: 'meshwork_queue_oldest_due_seconds{instance="c",queue="busy"}', values: 900+0x40}
      - {series: 'meshwork_queue_jobs{instance="a",queue="mail",state="due"}', values: 1009+0x40}
      - {series: 'meshwork_queue_jobs{instance="b",queue="mail",state="due"}', values: 1009+0x40}
      - {series: 'meshwork_queue_paused{instance="a",queue="mail"}', values: 1+0x40}
      - {series: 'meshwork_queue_paused{instance="b",queue="mail"}', values: 1+0x40}
      - {series: 'meshwork_queue_oldest_due_seconds{instance="a",queue="mail"}', values: 0+60x40}
      - {series: 'meshwork_queue_oldest_due_seconds{instance="b",queue="mail"}', values: 0+60x40}
      - {series: 'meshwork_queue_jobs{instance="a",queue="empty",state="due"}', values: 0+0x40}
      - {series: 'meshwork_queue_jobs{instance="a",queue="empty",state="scheduled"}', values: 9+0x40}
      - {series: 'meshwork_queue_paused{instance="a",queue="empty"}', values: 1+0x40}
      - {series: 'meshwork_queue_paused{instance="a",queue="slow"}', values: 0+0x40}
      - {series: 'meshwork_queue_paused{instance="b",queue="slow"}', values: 0+0x40}
      - {series: 'meshwork_queue_oldest_due_seconds{instance="a",queue="slow"}', values: 0+60x40}
      - {series: 'meshwork_queue_oldest_due_seconds{instance="b",queue="slow"}', values: 0+60x40}
      - {series: 'meshwork_queue_jobs{instance="a",queue="busy",state="due"}', values: 5000+0x40}
      - {series: 'meshwork_queue_paused{instance="a",queue="busy"}', values: 0+0x40}
      - {series: 'meshwork_queue_oldest_due_seconds{instance="a",queue="busy"}', values: 20+0x40}
    alert_rule_test:
      - {eval_time: 25m, alertname: MeshworkQueuePaused, exp_alerts: []}
      - eval_time: 35m
        alertname: MeshworkQueuePaused
        exp_alerts:
          - exp_labels: {severity: warning, queue: mail}
            exp_annotations:
              summary: Queue mail is paused, and 1009 jobs are due
              action: If the pause was forgotten, resume the queue on the dashboard or with `meshwork resume`. If it is intended, silence this alert for the queue.
      - {eval_time: 12m, alertname: MeshworkBacklogOld, exp_alerts: []}
      - eval_time: 20m
        alertname: MeshworkBacklogOld
        exp_alerts:
          - exp_labels: {severity: warning, queue: slow}
            exp_annotations:
              summary: The oldest job of queue slow has been due for 20m 0s
              action: Look on the dashboard's overview for a limit or a missing handler that holds the jobs back. If there is none and all slots are in use, add slots or nodes.

  # Dead jobs grow in `mail` and `flood`. They stay level in `old`, and in `huge` only the estimate moves.
  - interval: 1m
    input_series:
      - {series: 'meshwork_queue_jobs{instance="a",queue="mail",state="dead"}', values: 5000+3x80}
      - {series: 'meshwork_queue_jobs{instance="b",queue="mail",state="dead"}', values: 5000+3x80}
      - {series: 'meshwork_queue_estimated{instance="a",queue="mail"}', values: 0+0x80}
      - {series: 'meshwork_queue_estimated{instance="b",queue="mail"}', values: 0+0x80}
      - {series: 'meshwork_queue_jobs{instance="a",queue="old",state="dead"}', values: 5000+0x80}
      - {series: 'meshwork_queue_jobs{instance="a",queue="huge",state="dead"}', values: 900000+100x80}
      - {series: 'meshwork_queue_estimated{instance="a",queue="huge"}', values: 1+0x80}
      - {series: 'meshwork_queue_jobs{instance="a",queue="flood",state="dead"}', values: 100000+1000x80}
      - {series: 'meshwork_queue_estimated{instance="a",queue="flood"}', values: 1+0x80}
      - {series: 'meshwork_jobs_failed_total{instance="a",node="a"}', values: 0+1003x80}
    alert_rule_test:
      - eval_time: 70m
        alertname: MeshworkDeadJobsGrowing
        exp_alerts:
          - exp_labels: {severity: critical, queue: mail}
            exp_annotations:
              summary: Queue mail has 180 more dead jobs than an hour ago
              action: Run `meshwork dead` to see the jobs grouped by error. Pause the queue with `meshwork pause` while you fix the cause, then retry the jobs.
          - exp_labels: {severity: critical, queue: flood}
            exp_annotations:
              summary: Queue flood has 60000 more dead jobs than an hour ago
              action: Run `meshwork dead` to see the jobs grouped by error. Pause the queue with `meshwork pause` while you fix the cause, then retry the jobs.

  # No job dies, but the sample happens to hit one of the few dead jobs of `small`.
  - interval: 1m
    input_series:
      - {series: 'meshwork_queue_jobs{instance="a",queue="small",state="dead"}', values: 3+0x59 4096+0x20}
      - {series: 'meshwork_queue_estimated{instance="a",queue="small"}', values: 1+0x80}
      - {series: 'meshwork_jobs_failed_total{instance="a",node="a"}', values: 9000+0x80}
    alert_rule_test:
      - {eval_time: 70m, alertname: MeshworkDeadJobsGrowing, exp_alerts: []}

  # The only node disappears from service discovery at minute 10.
  - interval: 1m
    input_series:
      - {series: 'up{job="meshwork",instance="a"}', values: 1+0x9 stale}
      - {series: 'meshwork_attention{instance="a",kind="no_nodes"}', values: 0+0x9 stale}
    alert_rule_test:
      - {eval_time: 9m, alertname: MeshworkNoNodes, exp_alerts: []}
      - eval_time: 16m
        alertname: MeshworkNoNodes
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No node is taking jobs, or none can be scraped
              action: Run `meshwork nodes`. If it lists no node that is alive, start one. Jobs wait in the store meanwhile.

  # Each kind of attention begins at another time. From minute 30 on, the failing node quarantines itself.
  - interval: 1m
    input_series:
      - {series: 'meshwork_attention{instance="a",kind="missed_schedule"}', values: 0+0x4 1+0x40}
      - {series: 'meshwork_attention{instance="b",kind="missed_schedule"}', values: 0+0x4 1+0x40}
      - {series: 'meshwork_attention{instance="a",kind="unserved"}', values: 0+0x9 1+0x40}
      - {series: 'meshwork_attention{instance="b",kind="unserved"}', values: 0+0x9 1+0x40}
      - {series: 'meshwork_attention{instance="a",kind="failing_node"}', values: 0+0x19 1+0x40}
      - {series: 'meshwork_attention{instance="b",kind="failing_node"}', values: 0+0x19 1+0x40}
      - {series: 'meshwork_attention{instance="a",kind="limit"}', values: 1+0x40}
      - {series: 'meshwork_handlers_unserved{instance="a",node="a"}', values: 0+0x40}
      - {series: 'meshwork_handlers_unserved{instance="b",node="b"}', values: 0+0x40}
      - {series: 'meshwork_quarantines{instance="a",node="a"}', values: 0+0x29 1+0x10}
    alert_rule_test:
      - {eval_time: 4m, alertname: MeshworkScheduleMissed, exp_alerts: []}
      - eval_time: 8m
        alertname: MeshworkScheduleMissed
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A schedule has missed a tick
              action: Run `meshwork schedules` to find it, and check that a running node declares it. If you need the run, use `meshwork schedules trigger`.
      - {eval_time: 18m, alertname: MeshworkHandlerUnserved, exp_alerts: []}
      - eval_time: 21m
        alertname: MeshworkHandlerUnserved
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Jobs are waiting that no node can run
              action: Find the handler on the dashboard's overview or with `meshwork status`. Start a node that has the handler and serves its queue, or cancel its jobs.
      - {eval_time: 19m, alertname: MeshworkNodeFailing, exp_alerts: []}
      - eval_time: 27m
        alertname: MeshworkNodeFailing
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A node is failing far more jobs than its peers
              action: Run `meshwork nodes` to find the node and its latest error. Fix its machine, or take it out of service with `meshwork drain`.
      - {eval_time: 35m, alertname: MeshworkNodeFailing, exp_alerts: []}

  # `a` cannot reach the store. From minute 20 on, neither can `b`.
  - interval: 1m
    input_series:
      - {series: 'meshwork_store_up{instance="a",node="a"}', values: 0+0x40}
      - {series: 'meshwork_store_up{instance="b",node="b"}', values: 1+0x19 0+0x20}
      - {series: 'meshwork_queue_counts_age_seconds{instance="a"}', values: 0+60x40}
      - {series: 'meshwork_queue_counts_age_seconds{instance="b"}', values: 2+0x19 0+60x20}
    alert_rule_test:
      - {eval_time: 18m, alertname: MeshworkStoreDown, exp_alerts: []}
      - eval_time: 18m
        alertname: MeshworkStoreUnreachable
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, node: a}
            exp_annotations:
              summary: a cannot reach the store, but other nodes can
              action: Read the error in the node's log. Check its network, its password and the database's limit on connections.
      - {eval_time: 18m, alertname: MeshworkCountsStale, exp_alerts: []}
      - eval_time: 22m
        alertname: MeshworkStoreDown
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: No node can reach the store
              action: Do not stop the nodes; they resume by themselves. Bring the database back or promote a standby, as `meshwork runbook store-unavailable` explains.
      - {eval_time: 22m, alertname: MeshworkStoreUnreachable, exp_alerts: []}
      - {eval_time: 40m, alertname: MeshworkCountsStale, exp_alerts: []}

  # The store responds, but counting has stopped.
  - interval: 1m
    input_series:
      - {series: 'meshwork_store_up{instance="a",node="a"}', values: 1+0x20}
      - {series: 'meshwork_store_up{instance="b",node="b"}', values: 1+0x20}
      - {series: 'meshwork_queue_counts_age_seconds{instance="a"}', values: 0+60x20}
      - {series: 'meshwork_queue_counts_age_seconds{instance="b"}', values: 0+60x20}
    alert_rule_test:
      - {eval_time: 10m, alertname: MeshworkCountsStale, exp_alerts: []}
      - eval_time: 20m
        alertname: MeshworkCountsStale
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The queue counts are 20m 0s old
              action: Alerts and autoscaling are using outdated counts. Look on the dashboard's overview for the store's error, and check whether the database is overloaded.

  # An actor is unreadable, although one count misses it, and a singleton fails. Both are repaired.
  - interval: 1m
    input_series:
      - {series: 'meshwork_unreadable_actors{instance="a"}', values: 1 1 1 0 1 1 1 1 0+0x9}
      - {series: 'meshwork_attention{instance="a",kind="failing_singleton"}', values: 1+0x7 0+0x9}
    alert_rule_test:
      - {eval_time: 1m, alertname: MeshworkActorsUnreadable, exp_alerts: []}
      - eval_time: 6m
        alertname: MeshworkActorsUnreadable
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Messages wait because no node can read the state of their actors
              action: Read the error on the overview or with `meshwork actors`. Deploy a release that can read the states, or replace them, as `meshwork runbook unreadable-actor` explains.
      - {eval_time: 12m, alertname: MeshworkActorsUnreadable, exp_alerts: []}
      - {eval_time: 1m, alertname: MeshworkSingletonFailing, exp_alerts: []}
      - eval_time: 6m
        alertname: MeshworkSingletonFailing
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: A singleton is halted or keeps failing
              action: Run `meshwork singletons` to find it and its error. Fix the cause, and run `meshwork singletons NAME --resume`.
      - {eval_time: 12m, alertname: MeshworkSingletonFailing, exp_alerts: []}

  # Flows halt after 5 minutes, and are resumed after 10.
  - interval: 1m
    input_series:
      - {series: 'meshwork_halted_flows{instance="a"}', values: 0+0x4 3+0x4 0+0x4}
      - {series: 'meshwork_halted_flows{instance="b"}', values: 0+0x4 3+0x4 0+0x4}
    alert_rule_test:
      - {eval_time: 6m, alertname: MeshworkFlowsHalted, exp_alerts: []}
      - eval_time: 8m
        alertname: MeshworkFlowsHalted
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Flows are halted, and wait for an operator
              action: Read the errors with `meshwork jobs --halted`, fix the cause, and run `meshwork retry --halted`. Cancel a flow to compensate it instead.
      - {eval_time: 11m, alertname: MeshworkFlowsHalted, exp_alerts: []}

  # Each kind of stuck work lasts for 20 minutes.
  - interval: 1m
    input_series:
      - {series: 'meshwork_attention{kind="stuck_job"}', values: 1+0x20 0+0x5}
      - {series: 'meshwork_attention{kind="blocked_key"}', values: 1+0x20 0+0x5}
      - {series: 'meshwork_attention{kind="stalled_queue"}', values: 1+0x20 0+0x5}
      - {series: 'meshwork_attention{kind="absent_singleton"}', values: 1+0x20 0+0x5}
      - {series: 'meshwork_attention{kind="dead_compensation"}', values: 1+0x20 0+0x5}
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkCompensationDead",alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkJobsStuck",alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkJobsStuck",alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkKeyBlocked",alertstate="firing"})
        eval_time: 14m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkKeyBlocked",alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkQueueStalled",alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkQueueStalled",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkSingletonAbsent",alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkSingletonAbsent",alertstate="firing"})
        eval_time: 2m
        exp_samples: [{labels: '{}', value: 1}]

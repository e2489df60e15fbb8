# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
tests:
  # On both nodes, `flood` holds all slots and has long waits. `quiet` has long waits only on node `a`.
  - interval: 1m
    input_series:
      - {series: 'meshwork_slots{node="a"}', values: 4+0x20}
      - {series: 'meshwork_tenant_run_seconds_total{node="a",tenant="flood"}', values: 0+235x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{node="a",tenant="flood",le="1.0"}', values: 0+0x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{node="a",tenant="flood",le="10.0"}', values: 0+60x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{node="a",tenant="flood",le="+Inf"}', values: 0+60x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{node="a",tenant="quiet",le="1.0"}', values: 0+0x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{node="a",tenant="quiet",le="10.0"}', values: 0+60x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{node="a",tenant="quiet",le="+Inf"}', values: 0+60x20}
      - {series: 'meshwork_slots{node="b"}', values: 4+0x20}
      - {series: 'meshwork_tenant_run_seconds_total{node="b",tenant="flood"}', values: 0+235x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{node="b",tenant="flood",le="1.0"}', values: 0+0x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{node="b",tenant="flood",le="10.0"}', values: 0+60x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{node="b",tenant="flood",le="+Inf"}', values: 0+60x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{node="b",tenant="quiet",le="1.0"}', values: 0+60x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{node="b",tenant="quiet",le="10.0"}', values: 0+60x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{node="b",tenant="quiet",le="+Inf"}', values: 0+60x20}
    alert_rule_test:
      - eval_time: 15m
        alertname: MeshworkTenantDelaysOthers
        exp_alerts:
          - exp_labels: {severity: critical, node: a, tenant: flood}
            exp_annotations:
              summary: Tenant flood is delaying other tenants on a
              action: Set the tenant's concurrency limit below the node's number of slots. If the log reports that one of its handlers blocks a thread, register that handler with job_blocking.

  # The backlog of dead jobs is cleared after 50 minutes, and that of succeeded jobs never.
  - interval: 1m
    input_series:
      - {series: 'meshwork_prune_lag_seconds{node="a",state="succeeded"}', values: 0+60x70}
      - {series: 'meshwork_prune_lag_seconds{node="a",state="dead"}', values: 0+60x50 0+0x19}
    alert_rule_test:
      - {eval_time: 50m, alertname: MeshworkPruningLags, exp_alerts: []}
      - eval_time: 70m
        alertname: MeshworkPruningLags
        exp_alerts:
          - exp_labels: {severity: warning, node: a, state: succeeded}
            exp_annotations:
              summary: a is not keeping up with deleting old succeeded jobs
              action: Look for failed deletions in its log and for an overloaded database, as `meshwork runbook pruning-lags` explains.

  # A tenant is named if it delays others, and not if it delays only itself or is busy on threads of its own.
  - interval: 1m
    input_series:
      - {series: 'meshwork_tenant_polls_total{node="bursts",tenant="flood"}', values: 0+100x10}
      - {series: 'meshwork_tenant_stall_seconds_total{node="bursts",tenant="flood"}', values: 0+4x10}
      - {series: 'meshwork_tenant_polls_total{node="bursts",tenant="blocking"}', values: 0+100x10}
      - {series: 'meshwork_tenant_busy_seconds_total{node="bursts",tenant="blocking"}', values: 0+240x10}
      - {series: 'meshwork_tenant_polls_total{node="rare",tenant="flood"}', values: 0+100x10}
      - {series: 'meshwork_tenant_stall_seconds_total{node="rare",tenant="flood"}', values: 0+2x10}
      - {series: 'meshwork_tenant_polls_total{node="rare",tenant="quiet"}', values: 0+100x10}
      - {series: 'meshwork_tenant_polls_total{node="alone",tenant="flood"}', values: 0+100x10}
      - {series: 'meshwork_tenant_stall_seconds_total{node="alone",tenant="flood"}', values: 0+50x10}
      - {series: 'meshwork_tenant_polls_total{node="slow",tenant="flood"}', values: 0+100x10}
      - {series: 'meshwork_tenant_busy_seconds_total{node="slow",tenant="flood"}', values: 0+55x10}
      - {series: 'meshwork_tenant_polls_total{node="slow",tenant="quiet"}', values: 0+100x10}
      - {series: 'meshwork_tenant_scheduling_delay_seconds_total{node="slow",tenant="quiet"}', values: 0+11x10}
      - {series: 'meshwork_tenant_polls_total{node="fair",tenant="flood"}', values: 0+100x10}
      - {series: 'meshwork_tenant_busy_seconds_total{node="fair",tenant="flood"}', values: 0+55x10}
      - {series: 'meshwork_tenant_scheduling_delay_seconds_total{node="fair",tenant="flood"}', values: 0+90x10}
      - {series: 'meshwork_tenant_polls_total{node="fair",tenant="quiet"}', values: 0+100x10}
      - {series: 'meshwork_tenant_scheduling_delay_seconds_total{node="fair",tenant="quiet"}', values: 0+9x10}
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkBystandersDelayed",alertstate="firing"})
        eval_time: 9m
        exp_samples: [{labels: '{node="bursts",tenant="flood"}', value: 1}, {labels: '{node="slow",tenant="flood"}', value: 1}]

  # Each tenant is named after the seconds that its jobs wait.
  - interval: 1m
    input_series:
      - {series: 'meshwork_tenant_wait_seconds_bucket{tenant="60",le="25"}', values: 0+0x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{tenant="60",le="60"}', values: 0+10x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{tenant="60",le="100"}', values: 0+10x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{tenant="60",le="+Inf"}', values: 0+10x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{tenant="61",le="25"}', values: 0+0x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{tenant="61",le="60"}', values: 0+0x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{tenant="61",le="100"}', values: 0+10x20}
      - {series: 'meshwork_tenant_wait_seconds_bucket{tenant="61",le="+Inf"}', values: 0+10x20}
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkJobsWait",alertstate="firing"})
        eval_time: 19m
        exp_samples: [{labels: '{tenant="61"}', value: 1}]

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

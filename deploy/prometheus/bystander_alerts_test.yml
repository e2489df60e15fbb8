# promtool test rules bystander_alerts_test.yml
rule_files: [alerts.yml]
tests:
  # A flood on one node delays a quiet tenant on another.
  - interval: 1m
    input_series:
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="flood",le="0.1"}', values: 0+0x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="flood",le="0.5"}', values: 0+150000x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="flood",le="+Inf"}', values: 0+150000x10}
      - {series: 'meshwork_tenant_store_wait_seconds_count{node="a",tenant="flood"}', values: 0+150000x10}
      - {series: 'meshwork_tenant_store_wait_seconds_sum{node="a",tenant="flood"}', values: 0+60000x10}
      - {series: 'meshwork_tenant_store_pending_seconds_total{node="a",tenant="flood"}', values: 0+60x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="b",tenant="quiet",le="0.1"}', values: 0+0x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="b",tenant="quiet",le="0.5"}', values: 0+60x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="b",tenant="quiet",le="+Inf"}', values: 0+60x10}
      - {series: 'meshwork_tenant_store_wait_seconds_count{node="b",tenant="quiet"}', values: 0+60x10}
      - {series: 'meshwork_tenant_store_wait_seconds_sum{node="b",tenant="quiet"}', values: 0+24x10}
      - {series: 'meshwork_tenant_store_pending_seconds_total{node="b",tenant="quiet"}', values: 0+24x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="quiet",le="0.1"}', values: 0+0x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="quiet",le="0.5"}', values: 0+0x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="quiet",le="+Inf"}', values: 0+0x10}
      - {series: 'meshwork_tenant_store_wait_seconds_count{node="a",tenant="quiet"}', values: 0+0x10}
      - {series: 'meshwork_tenant_store_wait_seconds_sum{node="a",tenant="quiet"}', values: 0+0x10}
      - {series: 'meshwork_tenant_store_pending_seconds_total{node="a",tenant="quiet"}', values: 0+0x10}
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkBystandersDelayed",alertstate="firing"})
        eval_time: 9m
        exp_samples: [{labels: '{resource="store",tenant="flood"}', value: 1}]

  # `quiet` is served quickly, and `rare` has too few operations to judge. The others wait behind their own
  # backlogs: `batch` sends 1,000 jobs once a minute, and `flood` also sends single jobs through node `b`.
  - interval: 1m
    input_series:
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="flood",le="0.1"}', values: 0+0x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="flood",le="0.5"}', values: 0+150000x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="flood",le="+Inf"}', values: 0+150000x10}
      - {series: 'meshwork_tenant_store_wait_seconds_count{node="a",tenant="flood"}', values: 0+150000x10}
      - {series: 'meshwork_tenant_store_wait_seconds_sum{node="a",tenant="flood"}', values: 0+60000x10}
      - {series: 'meshwork_tenant_store_pending_seconds_total{node="a",tenant="flood"}', values: 0+60x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="b",tenant="flood",le="0.1"}', values: 0+0x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="b",tenant="flood",le="0.5"}', values: 0+60x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="b",tenant="flood",le="+Inf"}', values: 0+60x10}
      - {series: 'meshwork_tenant_store_wait_seconds_count{node="b",tenant="flood"}', values: 0+60x10}
      - {series: 'meshwork_tenant_store_wait_seconds_sum{node="b",tenant="flood"}', values: 0+24x10}
      - {series: 'meshwork_tenant_store_pending_seconds_total{node="b",tenant="flood"}', values: 0+24x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="second",le="0.1"}', values: 0+0x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="second",le="0.5"}', values: 0+75000x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="second",le="+Inf"}', values: 0+75000x10}
      - {series: 'meshwork_tenant_store_wait_seconds_count{node="a",tenant="second"}', values: 0+75000x10}
      - {series: 'meshwork_tenant_store_wait_seconds_sum{node="a",tenant="second"}', values: 0+30000x10}
      - {series: 'meshwork_tenant_store_pending_seconds_total{node="a",tenant="second"}', values: 0+60x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="batch",le="0.1"}', values: 0+0x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="batch",le="0.5"}', values: 0+1000x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="batch",le="+Inf"}', values: 0+1000x10}
      - {series: 'meshwork_tenant_store_wait_seconds_count{node="a",tenant="batch"}', values: 0+1000x10}
      - {series: 'meshwork_tenant_store_wait_seconds_sum{node="a",tenant="batch"}', values: 0+400x10}
      - {series: 'meshwork_tenant_store_pending_seconds_total{node="a",tenant="batch"}', values: 0+0.4x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="quiet",le="0.1"}', values: 0+60x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="quiet",le="0.5"}', values: 0+60x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="quiet",le="+Inf"}', values: 0+60x10}
      - {series: 'meshwork_tenant_store_wait_seconds_count{node="a",tenant="quiet"}', values: 0+60x10}
      - {series: 'meshwork_tenant_store_wait_seconds_sum{node="a",tenant="quiet"}', values: 0+0.6x10}
      - {series: 'meshwork_tenant_store_pending_seconds_total{node="a",tenant="quiet"}', values: 0+0.6x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="rare",le="0.1"}', values: 0+0x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="rare",le="0.5"}', values: 0+1x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="rare",le="+Inf"}', values: 0+1x10}
      - {series: 'meshwork_tenant_store_wait_seconds_count{node="a",tenant="rare"}', values: 0+1x10}
      - {series: 'meshwork_tenant_store_wait_seconds_sum{node="a",tenant="rare"}', values: 0+0.4x10}
      - {series: 'meshwork_tenant_store_pending_seconds_total{node="a",tenant="rare"}', values: 0+0.4x10}
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkBystandersDelayed",alertstate="firing"})
        eval_time: 9m
        exp_samples: []

  # The store is slow, but no tenant loads it.
  - interval: 1m
    input_series:
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="first",le="0.1"}', values: 0+0x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="first",le="0.5"}', values: 0+300x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="first",le="+Inf"}', values: 0+300x10}
      - {series: 'meshwork_tenant_store_wait_seconds_count{node="a",tenant="first"}', values: 0+300x10}
      - {series: 'meshwork_tenant_store_wait_seconds_sum{node="a",tenant="first"}', values: 0+120x10}
      - {series: 'meshwork_tenant_store_pending_seconds_total{node="a",tenant="first"}', values: 0+50x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="second",le="0.1"}', values: 0+0x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="second",le="0.5"}', values: 0+10x10}
      - {series: 'meshwork_tenant_store_wait_seconds_bucket{node="a",tenant="second",le="+Inf"}', values: 0+10x10}
      - {series: 'meshwork_tenant_store_wait_seconds_count{node="a",tenant="second"}', values: 0+10x10}
      - {series: 'meshwork_tenant_store_wait_seconds_sum{node="a",tenant="second"}', values: 0+4x10}
      - {series: 'meshwork_tenant_store_pending_seconds_total{node="a",tenant="second"}', values: 0+4x10}
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkBystandersDelayed",alertstate="firing"})
        eval_time: 9m
        exp_samples: []

  # Each web server is named after its case. On the last three, tenants delay only themselves.
  - interval: 1m
    input_series:
      - {series: 'meshwork_web_tenant_polls_total{instance="stalls",tenant="flood"}', values: 0+100x10}
      - {series: 'meshwork_web_tenant_stall_seconds_total{instance="stalls",tenant="flood"}', values: 0+4x10}
      - {series: 'meshwork_web_tenant_polls_total{instance="stalls",tenant="other"}', values: 0+100x10}
      - {series: 'meshwork_web_tenant_polls_total{instance="slow",tenant="flood"}', values: 0+100x10}
      - {series: 'meshwork_web_tenant_busy_seconds_total{instance="slow",tenant="flood"}', values: 0+40x10}
      - {series: 'meshwork_web_tenant_polls_total{instance="slow",tenant="other"}', values: 0+100x10}
      - {series: 'meshwork_web_tenant_busy_seconds_total{instance="slow",tenant="other"}', values: 0+10x10}
      - {series: 'meshwork_web_tenant_scheduling_delay_seconds_total{instance="slow",tenant="other"}', values: 0+11x10}
      - {series: 'meshwork_web_tenant_polls_total{instance="alone",tenant="flood"}', values: 0+100x10}
      - {series: 'meshwork_web_tenant_stall_seconds_total{instance="alone",tenant="flood"}', values: 0+50x10}
      - {series: 'meshwork_web_tenant_busy_seconds_total{instance="alone",tenant="flood"}', values: 0+55x10}
      - {series: 'meshwork_web_tenant_scheduling_delay_seconds_total{instance="alone",tenant="flood"}', values: 0+90x10}
      - {series: 'meshwork_web_tenant_polls_total{instance="fair",tenant="flood"}', values: 0+100x10}
      - {series: 'meshwork_web_tenant_busy_seconds_total{instance="fair",tenant="flood"}', values: 0+55x10}
      - {series: 'meshwork_web_tenant_scheduling_delay_seconds_total{instance="fair",tenant="flood"}', values: 0+90x10}
      - {series: 'meshwork_web_tenant_polls_total{instance="fair",tenant="quiet"}', values: 0+100x10}
      - {series: 'meshwork_web_tenant_scheduling_delay_seconds_total{instance="fair",tenant="quiet"}', values: 0+9x10}
      - {series: 'meshwork_web_tenant_polls_total{instance="two",tenant="flood"}', values: 0+100x10}
      - {series: 'meshwork_web_tenant_busy_seconds_total{instance="two",tenant="flood"}', values: 0+35x10}
      - {series: 'meshwork_web_tenant_scheduling_delay_seconds_total{instance="two",tenant="flood"}', values: 0+90x10}
      - {series: 'meshwork_web_tenant_polls_total{instance="two",tenant="second"}', values: 0+100x10}
      - {series: 'meshwork_web_tenant_busy_seconds_total{instance="two",tenant="second"}', values: 0+25x10}
      - {series: 'meshwork_web_tenant_scheduling_delay_seconds_total{instance="two",tenant="second"}', values: 0+90x10}
    promql_expr_test:
      - expr: count without (alertname, alertstate, severity) (ALERTS{alertname="MeshworkBystandersDelayed",alertstate="firing"})
        eval_time: 9m
        exp_samples: [{labels: '{resource="web",instance="stalls",tenant="flood"}', value: 1}, {labels: '{resource="web",instance="slow",tenant="flood"}', value: 1}]

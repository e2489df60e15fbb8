# Tests the query of ../kubernetes/scaled-object.yaml, which ../check writes to scaling.yml as the rule `backlog`.
rule_files: [scaling.yml]
tests:
  # Two nodes export the same counts. Only the due and running jobs of `mail` and `video` count.
  # The instance `c` cannot reach the store, so its values are outdated.
  - interval: 1m
    input_series:
      - {series: 'meshwork_store_up{instance="c",job="meshwork"}', values: 0 0}
      - {series: 'meshwork_queue_jobs{instance="c",job="meshwork",queue="mail",state="due"}', values: 900 900}
      - {series: 'meshwork_queue_jobs{instance="a",job="meshwork",queue="mail",state="due"}', values: 30 30}
      - {series: 'meshwork_queue_jobs{instance="b",job="meshwork",queue="mail",state="due"}', values: 30 30}
      - {series: 'meshwork_queue_jobs{instance="a",job="meshwork",queue="mail",state="running"}', values: 8 8}
      - {series: 'meshwork_queue_jobs{instance="b",job="meshwork",queue="mail",state="running"}', values: 8 8}
      - {series: 'meshwork_queue_jobs{instance="a",job="meshwork",queue="mail",state="scheduled"}', values: 500 500}
      - {series: 'meshwork_queue_paused{instance="a",job="meshwork",queue="mail"}', values: 0 0}
      - {series: 'meshwork_queue_paused{instance="b",job="meshwork",queue="mail"}', values: 0 0}
      - {series: 'meshwork_queue_jobs{instance="a",job="meshwork",queue="video",state="due"}', values: 4 4}
      - {series: 'meshwork_queue_jobs{instance="b",job="meshwork",queue="video",state="due"}', values: 4 4}
      - {series: 'meshwork_queue_paused{instance="a",job="meshwork",queue="video"}', values: 0 0}
      - {series: 'meshwork_queue_paused{instance="b",job="meshwork",queue="video"}', values: 0 0}
      - {series: 'meshwork_queue_jobs{instance="a",job="meshwork",queue="paused",state="due"}', values: 1009 1009}
      - {series: 'meshwork_queue_jobs{instance="b",job="meshwork",queue="paused",state="due"}', values: 1009 1009}
      - {series: 'meshwork_queue_paused{instance="a",job="meshwork",queue="paused"}', values: 1 1}
      - {series: 'meshwork_queue_paused{instance="b",job="meshwork",queue="paused"}', values: 1 1}
      - {series: 'meshwork_queue_counts_age_seconds{instance="a",job="meshwork"}', values: 2 2}
      - {series: 'meshwork_queue_counts_age_seconds{instance="b",job="meshwork"}', values: 2 2}
    promql_expr_test:
      - {expr: backlog, eval_time: 1m, exp_samples: [{labels: backlog, value: 42}]}

  # Every queue is paused.
  - interval: 1m
    input_series:
      - {series: 'meshwork_queue_jobs{instance="a",job="meshwork",queue="paused",state="due"}', values: 1009 1009}
      - {series: 'meshwork_queue_paused{instance="a",job="meshwork",queue="paused"}', values: 1 1}
      - {series: 'meshwork_queue_counts_age_seconds{instance="a",job="meshwork"}', values: 2 2}
    promql_expr_test:
      - {expr: backlog, eval_time: 1m, exp_samples: [{labels: backlog, value: 0}]}

  # The store is empty.
  - interval: 1m
    input_series:
      - {series: 'meshwork_queue_counts_age_seconds{instance="a",job="meshwork"}', values: 2 2}
    promql_expr_test:
      - {expr: backlog, eval_time: 1m, exp_samples: [{labels: backlog, value: 0}]}

  # One node is down and the other cannot reach the store, which must not look like an empty backlog.
  - interval: 1m
    input_series:
      - {series: 'meshwork_store_up{instance="c",job="meshwork"}', values: 0 0}
      - {series: 'meshwork_queue_counts_age_seconds{instance="c",job="meshwork"}', values: 90 150}
      - {series: 'up{instance="a",job="meshwork"}', values: 0 0}
    promql_expr_test:
      - {expr: backlog, eval_time: 1m, exp_samples: []}

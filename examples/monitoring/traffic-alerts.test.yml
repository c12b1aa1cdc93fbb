# Unit tests for the alert rules: promtool test rules traffic-alerts.test.yml
# Each check lists all the alerts that fire, so that a second one fails it.
rule_files:
  - traffic-alerts.yml
evaluation_interval: 1m
tests:
  - name: a problem on every node raises one alert, which ends with it
    interval: 1m
    input_series:
      - series: lb_problem{job="lb",instance="a",code="backend-down",object="app",severity="critical"}
        values: 1x9 stale
      - series: lb_problem{job="lb",instance="b",code="backend-down",object="app",severity="critical"}
        values: 1x9 stale
    promql_expr_test:
      - expr: &firing sum without (job, alertstate) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {value: 1, labels: '{alertname="LbTrafficProblem",severity="critical",code="backend-down",object="app"}'}
      - expr: *firing
        eval_time: 9m
        exp_samples:
          - {value: 1, labels: '{alertname="LbTrafficProblem",severity="critical",code="backend-down",object="app"}'}
      - expr: *firing
        eval_time: 11m
        exp_samples: []

  - name: a short problem raises none
    interval: 1m
    input_series:
      - series: lb_problem{job="lb",instance="a",code="backend-errors",object="app",severity="critical"}
        values: 1 stale
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: []

  - name: a failover does not restart the delay, although the next holder detects the problem late
    interval: 15s
    input_series:
      - series: lb_problem{job="lb",instance="a",code="backend-slow",object="app",severity="warning"}
        values: 1x9 stale
      - series: lb_problem{job="lb",instance="b",code="backend-slow",object="app",severity="warning"}
        values: _x13 1x30
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {value: 1, labels: '{alertname="LbTrafficProblem",severity="warning",code="backend-slow",object="app"}'}

  - name: a warning fires until the critical alert replaces it
    interval: 1m
    input_series:
      - series: lb_problem{job="lb",instance="a",code="backend-errors",object="app",severity="warning"}
        values: 1x9 stale
      - series: lb_problem{job="lb",instance="a",code="backend-errors",object="app",severity="critical"}
        values: _x10 1x9
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {value: 1, labels: '{alertname="LbTrafficProblem",severity="warning",code="backend-errors",object="app"}'}
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {value: 1, labels: '{alertname="LbTrafficProblem",severity="critical",code="backend-errors",object="app"}'}

  - name: a backend that is down on a standby is critical only once no node serves
    interval: 1m
    input_series:
      - series: lb_cluster_holds_address{job="lb",instance="a",address="10.0.0.100"}
        values: 1x9 0x9
      - series: lb_cluster_holds_address{job="lb",instance="b",address="10.0.0.100"}
        values: 0x19
      - series: lb_problem{job="lb",instance="b",code="backend-down",object="app",severity="critical"}
        values: 1x19
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples:
          - {value: 1, labels: '{alertname="LbTrafficProblem",severity="warning",code="backend-down",object="app"}'}
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {value: 1, labels: '{alertname="LbTrafficProblem",severity="critical",code="backend-down",object="app"}'}

  - name: a server in two backends raises one alert
    interval: 1m
    input_series:
      - series: lb_problem{job="lb",instance="a",code="server-down",object="app/web1",severity="warning"}
        values: 1x9
      - series: lb_problem{job="lb",instance="a",code="server-down",object="api/web1",severity="warning"}
        values: 1x9
      - series: lb_problem{job="lb",instance="b",code="server-down",object="app/web1",severity="warning"}
        values: 1x9
      - series: lb_problem{job="lb",instance="b",code="server-down",object="api/web1",severity="warning"}
        values: 1x9
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {value: 1, labels: '{alertname="LbTrafficServerDown",severity="warning",server="web1"}'}

  - name: without the cluster's rules, this file reports its problems
    interval: 1m
    input_series:
      - series: lb_cluster_info{job="lb",instance="a",node="a"}
        values: 1x30
      - series: lb_problem{job="lb",instance="a",code="node-down",object="b",severity="warning"}
        values: 1x9
      - series: up{job="lb",instance="b"}
        values: 1 0x9
      - series: haproxy_process_build_info{job="lb",instance="b"}
        values: 1 stale
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples:
          - {value: 1, labels: '{alertname="LbTrafficProblem",severity="warning",code="node-down",object="b"}'}

  - name: a single lb stays down for over a day, and another program's target is ignored
    interval: 1m
    input_series:
      - series: up{job="lb",instance="a"}
        values: 1x9 0x1500
      - series: haproxy_process_build_info{job="lb",instance="a"}
        values: 1x9 stale
      - series: up{job="lb",instance="other"}
        values: 0x1500
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples: []
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {value: 1, labels: '{alertname="LbTrafficScrapeFailed",severity="critical",instance="a"}'}
      - expr: *firing
        eval_time: 25h
        exp_samples:
          - {value: 1, labels: '{alertname="LbTrafficScrapeFailed",severity="critical",instance="a"}'}

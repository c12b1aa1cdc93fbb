# Unit tests for the alert rules of both files together: promtool test rules cluster-alerts.test.yml
# Each check lists all the alerts that fire, so that a second one fails it.
rule_files:
  - traffic-alerts.yml
  - cluster-alerts.yml
group_eval_order: [lb-traffic, lb-cluster]
evaluation_interval: 1m
tests:
  - name: a node dies, and the others report it
    interval: 1m
    input_series:
      - series: up{job="lb",instance="c"}
        values: 1x4 0x25
      - series: lb_cluster_info{job="lb",instance="c",node="c"}
        values: 1x4 stale
      - series: lb_cluster_info{job="lb",instance="a",node="a"}
        values: 1x30
      - series: up{job="lb",instance="a"}
        values: 1x30
      - series: lb_cluster_node_maintenance{job="lb",instance="a",node="c"}
        values: 0x30
      - series: lb_cluster_node_reachable{job="lb",instance="a",node="c"}
        values: 1x4 0x25
      - series: lb_cluster_quorum{job="lb",instance="a"}
        values: 1x30
      - series: lb_problem{job="lb",instance="a",code="node-down",object="c",severity="warning"}
        values: _x5 1x25
      - series: lb_problem{job="lb",instance="a",code="peer-down",object="c",severity="warning"}
        values: _x5 1x25
      - series: lb_cluster_info{job="lb",instance="b",node="b"}
        values: 1x30
      - series: lb_cluster_quorum{job="lb",instance="b"}
        values: 1x30
      - series: lb_problem{job="lb",instance="b",code="node-down",object="c",severity="warning"}
        values: _x5 1x25
    promql_expr_test:
      - expr: &firing sum without (job, alertstate) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterNodeDown",severity="warning",node="c"}'}
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterNodeDown",severity="warning",node="c"}'}

  - name: a node dies, and its problem is silenced
    interval: 1m
    input_series:
      - series: up{job="lb",instance="c"}
        values: 1x4 0x25
      - series: lb_cluster_info{job="lb",instance="c",node="c"}
        values: 1x4 stale
      - series: lb_cluster_info{job="lb",instance="a",node="a"}
        values: 1x30
      - series: up{job="lb",instance="a"}
        values: 1x30
      - series: lb_cluster_node_maintenance{job="lb",instance="a",node="c"}
        values: 0x30
      - series: lb_cluster_node_reachable{job="lb",instance="a",node="c"}
        values: 1x4 0x25
      - series: lb_cluster_quorum{job="lb",instance="a"}
        values: 1x30
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: []

  - name: the peer of a pair dies
    interval: 1m
    input_series:
      - series: up{job="lb",instance="c"}
        values: 1x4 0x25
      - series: lb_cluster_info{job="lb",instance="c",node="c"}
        values: 1x4 stale
      - series: lb_cluster_info{job="lb",instance="a",node="a"}
        values: 1x30
      - series: up{job="lb",instance="a"}
        values: 1x30
      - series: lb_cluster_node_maintenance{job="lb",instance="a",node="c"}
        values: 0x30
      - series: lb_cluster_node_reachable{job="lb",instance="a",node="c"}
        values: 1x4 0x25
      - series: lb_cluster_quorum{job="lb",instance="a"}
        values: 1x4 0x25
      - series: lb_cluster_pair_alone{job="lb",instance="a"}
        values: 0x4 1x25
      - series: lb_problem{job="lb",instance="a",code="node-down",object="c",severity="warning"}
        values: _x5 1x25
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterNodeDown",severity="warning",node="c"}'}

  - name: a second node dies
    interval: 1m
    input_series:
      - series: up{job="lb",instance="c"}
        values: 1x4 0x25
      - series: lb_cluster_info{job="lb",instance="c",node="c"}
        values: 1x4 stale
      - series: lb_cluster_info{job="lb",instance="a",node="a"}
        values: 1x30
      - series: up{job="lb",instance="a"}
        values: 1x30
      - series: lb_cluster_node_maintenance{job="lb",instance="a",node="c"}
        values: 0x30
      - series: lb_cluster_node_reachable{job="lb",instance="a",node="c"}
        values: 1x4 0x25
      - series: lb_cluster_quorum{job="lb",instance="a"}
        values: 1x14 0x15
      - series: lb_cluster_node_maintenance{job="lb",instance="a",node="b"}
        values: 0x30
      - series: up{job="lb",instance="b"}
        values: 1x14 0x15
      - series: lb_problem{job="lb",instance="a",code="node-down",object="c",severity="warning"}
        values: _x5 1x25
      - series: lb_problem{job="lb",instance="a",code="node-down",object="b",severity="warning"}
        values: _x15 1x15
      - series: lb_problem{job="lb",instance="a",code="no-quorum",object="a",severity="critical"}
        values: _x15 1x15
      - series: lb_problem{job="lb",instance="a",code="vip-unheld",severity="critical"}
        values: _x15 1x15
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterNodeDown",severity="warning",node="c"}'}
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterOutage",severity="critical"}'}
      - expr: *firing
        eval_time: 29m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterOutage",severity="critical"}'}
    alert_rule_test:
      - alertname: LbClusterOutage
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: lb, severity: critical}
            exp_annotations:
              summary: The cluster lb has no quorum, or no node holds one of its VIPs.
              description: >-
                'lb status' has the causes and remedies of: [no-quorum a] [node-down b] [node-down c] [vip-unheld]

  - name: all nodes stay down for over a day, and one returns
    interval: 1m
    input_series:
      - series: up{job="lb",instance="a"}
        values: 1x4 0x1500 1x9
      - series: lb_cluster_info{job="lb",instance="a",node="a"}
        values: 1x4 stale _x1500 1x9
      - series: up{job="lb",instance="b"}
        values: 1x4 0x1510
      - series: lb_cluster_info{job="lb",instance="b",node="b"}
        values: 1x4 stale
      - series: haproxy_process_build_info{job="lb",instance="b"}
        values: 1x4 stale
      - series: up{job="other",instance="d"}
        values: 0x1510
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterDown",severity="critical"}'}
      - expr: *firing
        eval_time: 25h
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterDown",severity="critical"}'}
      - expr: *firing
        eval_time: 25h7m
        exp_samples: []

  - name: a node is cut off from the others and from the witness w, but not from Prometheus
    interval: 1m
    input_series:
      - series: up{job="lb",instance="a"}
        values: 1x30
      - series: lb_cluster_info{job="lb",instance="a",node="a"}
        values: 1x30
      - series: lb_cluster_quorum{job="lb",instance="a"}
        values: 1x30
      - series: lb_cluster_node_maintenance{job="lb",instance="a",node="w"}
        values: 0x30
      - series: lb_problem{job="lb",instance="a",code="node-down",object="c",severity="warning"}
        values: _x5 1x25
      - series: lb_cluster_info{job="lb",instance="c",node="c"}
        values: 1x30
      - series: lb_cluster_quorum{job="lb",instance="c"}
        values: 1x4 0x25
      - series: lb_problem{job="lb",instance="c",code="node-down",object="a",severity="warning"}
        values: _x5 1x25
      - series: lb_problem{job="lb",instance="c",code="node-down",object="w",severity="warning"}
        values: _x5 1x25
      - series: lb_problem{job="lb",instance="c",code="no-quorum",object="c",severity="critical"}
        values: _x5 1x25
      - series: lb_problem{job="lb",instance="c",code="vip-unheld",severity="critical"}
        values: _x5 1x25
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterNodeDown",severity="warning",node="c"}'}

  - name: the cluster has a quorum, but no node can hold the VIP
    interval: 1m
    input_series:
      - series: up{job="lb",instance="a"}
        values: 1x30
      - series: lb_cluster_info{job="lb",instance="a",node="a"}
        values: 1x30
      - series: lb_cluster_quorum{job="lb",instance="a"}
        values: 1x30
      - series: lb_problem{job="lb",instance="a",code="vip-unheld",severity="critical"}
        values: _x5 1x25
      - series: lb_problem{job="lb",instance="a",code="node-maintenance",object="a",severity="warning"}
        values: _x5 1x25
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterOutage",severity="critical"}'}

  - name: a pair is partitioned, and both nodes hold both VIPs
    interval: 1m
    input_series:
      - series: up{job="lb",instance="a"}
        values: 1x30
      - series: lb_cluster_info{job="lb",instance="a",node="a"}
        values: 1x30
      - series: lb_cluster_pair_alone{job="lb",instance="a"}
        values: 1x30
      - series: lb_cluster_holds_address{job="lb",instance="a",address="10.0.0.100"}
        values: 1x30
      - series: lb_cluster_holds_address{job="lb",instance="a",address="10.0.0.101"}
        values: 1x30
      - series: lb_problem{job="lb",instance="a",code="node-down",object="b",severity="warning"}
        values: 1x30
      - series: lb_cluster_info{job="lb",instance="b",node="b"}
        values: 1x30
      - series: lb_cluster_pair_alone{job="lb",instance="b"}
        values: 1x30
      - series: lb_cluster_holds_address{job="lb",instance="b",address="10.0.0.100"}
        values: 1x30
      - series: lb_cluster_holds_address{job="lb",instance="b",address="10.0.0.101"}
        values: 1x30
      - series: lb_problem{job="lb",instance="b",code="node-down",object="a",severity="warning"}
        values: 1x30
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterVipMultipleHolders",severity="critical"}'}

  - name: a running node cannot be scraped
    interval: 1m
    input_series:
      - series: lb_cluster_info{job="lb",instance="a",node="a"}
        values: 1x30
      - series: lb_cluster_node_reachable{job="lb",instance="a",node="c"}
        values: 1x30
      - series: up{job="lb",instance="a"}
        values: 1x30
      - series: up{job="lb",instance="c"}
        values: 1x4 0x25
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterScrapeFailed",severity="warning"}'}

  - name: the nodes blame each other for different files, and the death of another does not restart the delay
    interval: 1m
    input_series:
      - series: up{job="lb",instance="a"}
        values: 1x30
      - series: lb_cluster_info{job="lb",instance="a",node="a"}
        values: 1x30
      - series: lb_cluster_quorum{job="lb",instance="a"}
        values: 1x30
      - series: lb_cluster_info{job="lb",instance="b",node="b"}
        values: 1x30
      - series: lb_cluster_quorum{job="lb",instance="b"}
        values: 1x30
      - series: lb_cluster_node_maintenance{job="lb",instance="a",node="c"}
        values: 0x30
      - series: lb_problem{job="lb",instance="a",code="files-differ",object="b",severity="warning"}
        values: 1x30
      - series: lb_problem{job="lb",instance="b",code="files-differ",object="a",severity="warning"}
        values: 1x30
      - series: lb_problem{job="lb",instance="a",code="older-files",object="b",severity="warning"}
        values: 1x30
      - series: lb_problem{job="lb",instance="a",code="node-down",object="c",severity="warning"}
        values: _x2 1x28
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterDegraded",severity="warning"}'}
          - {value: 1, labels: '{alertname="LbClusterNodeDown",severity="warning",node="c"}'}
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterDegraded",severity="warning"}'}
          - {value: 1, labels: '{alertname="LbClusterNodeDown",severity="warning",node="c"}'}

  - name: a standby reaches no server
    interval: 1m
    input_series:
      - series: up{job="lb",instance="b"}
        values: 1x30
      - series: lb_cluster_info{job="lb",instance="b",node="b"}
        values: 1x30
      - series: lb_cluster_quorum{job="lb",instance="b"}
        values: 1x30
      - series: lb_cluster_holds_addresses{job="lb",instance="b"}
        values: 0x30
      - series: lb_problem{job="lb",instance="b",code="node-unhealthy",object="b",severity="warning"}
        values: 1x30
      - series: lb_problem{job="lb",instance="b",code="backend-down",object="app",severity="critical"}
        values: 1x30
      - series: lb_problem{job="lb",instance="b",code="server-down",object="api/web1",severity="warning"}
        values: 1x30
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterDegraded",severity="warning"}'}

  - name: the leader keeps changing
    interval: 1m
    input_series:
      - series: lb_cluster_leader_changes_total{job="lb",instance="a"}
        values: 0+1x30
      - series: lb_cluster_leader_changes_total{job="lb",instance="b"}
        values: 0+1x30
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterLeaderFlapping",severity="warning"}'}

  - name: the leader keeps changing, and a problem names the cause
    interval: 1m
    input_series:
      - series: up{job="lb",instance="a"}
        values: 1x30
      - series: lb_cluster_leader_changes_total{job="lb",instance="a"}
        values: 0+1x30
      - series: lb_cluster_info{job="lb",instance="a",node="a"}
        values: 1x30
      - series: lb_problem{job="lb",instance="a",code="node-unhealthy",object="a",severity="warning"}
        values: 1x30
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {value: 1, labels: '{alertname="LbClusterDegraded",severity="warning"}'}

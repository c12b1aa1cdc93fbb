# Prometheus alert rules for the traffic through lb. Scrape each cluster or single lb as a job of its own.
# docs/alerts.md lists the action to take for each alert.
#
# A problem counts for a minute after it was last scraped, which gives the next holder of a VIP time to detect it too.
# lb:cluster_problem has the problems that cluster-alerts.yml reports instead, if that file is loaded.
groups:
  - name: lb-traffic
    rules:
      # A backend that is down only on a standby is a warning, because no client notices that.
      - alert: LbTrafficProblem
        expr: |
          max by (job, code, object) (
            max_over_time(lb_problem{severity="critical"}[1m])
            unless on (job, instance, code, object) lb:cluster_problem
            unless (
              max_over_time(lb_problem{code="backend-down"}[1m])
              and on (job, instance) max by (job, instance) (lb_cluster_holds_address or lb_cluster_announces_address) == 0
              and on (job) (lb_cluster_holds_address == 1 or lb_cluster_announces_address == 1)
            )
          )
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Problem {{ $labels.code }} {{ $labels.object }}; 'lb status' has the cause and the remedy."

      # Includes the critical problems until the rule above fires, so that a change of severity leaves no gap.
      - alert: LbTrafficProblem
        expr: |
          max by (job, code, object) (
            max_over_time(lb_problem{code!="server-down"}[1m])
            unless on (job, instance, code, object) lb:cluster_problem
          )
          unless on (job, code, object) ALERTS{alertname="LbTrafficProblem", severity="critical", alertstate="firing"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Problem {{ $labels.code }} {{ $labels.object }}; 'lb status' has the cause and the remedy."

      # A machine often serves several backends, so servers with the same name share an alert.
      - alert: LbTrafficServerDown
        expr: |
          max by (job, server) (
            label_replace(
              max_over_time(lb_problem{code="server-down"}[1m])
              unless on (job, instance, code, object) lb:cluster_problem,
              "server", "$1", "object", ".*/(.*)"
            )
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Server {{ $labels.server }} is down; 'lb status' has its backends and the cause."

      # ALERTS keeps this firing beyond a day. cluster-alerts.yml covers the nodes of a cluster.
      - alert: LbTrafficScrapeFailed
        expr: |
          up == 0 and on (job, instance)
            (last_over_time(haproxy_process_build_info[1d]) or ALERTS{alertname="LbTrafficScrapeFailed"})
          unless on (job) last_over_time(lb_cluster_info[1d])
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."

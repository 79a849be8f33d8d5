# Alert rules for Roost. The balancers of one cluster should be one job.
groups:
  - name: roost
    rules:
      - record: job_pool:roost_came_home:ratio_rate5m
        # A pool with less than one request a second has no share: it would be noise.
        expr: |
          sum by (job, pool) (rate(roost_came_home_total[5m]))
          / (sum by (job, pool) (rate(roost_came_home_total[5m])) + sum by (job, pool) (rate(roost_cold_requests_total[5m])) >= 1)

      - alert: RoostNoHealthyNode
        # Every pool has slots, also one without any node.
        expr: roost_table_slots unless on (job, instance, pool) roost_node_up == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no healthy node in pool {{ $labels.pool }}"
          description: "Run 'roost nodes' there to see why health checks fail. If other balancers are fine, check this one's network."

      - alert: RoostFewerRequestsComeHome
        expr: job_pool:roost_came_home:ratio_rate5m < avg_over_time(job_pool:roost_came_home:ratio_rate5m[1d]) - 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Fewer requests of pool {{ $labels.pool }} come home than usual"
          description: "Run 'roost top' for the reason. If homes are busy, add nodes. If they are gone, look for nodes that keep failing."

      - alert: RoostErrors
        expr: |
          sum by (job, pool) (rate(roost_requests_total{code_class="5xx"}[5m]))
          / sum by (job, pool) (rate(roost_requests_total[5m])) > 0.05
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Over 5% of the requests of pool {{ $labels.pool }} fail"
          description: "Run 'roost top'. If one node has the errors, drain it. roost_refusals_total has the reasons of Roost's own errors."

      - alert: RoostCertificateExpires
        expr: roost_cert_expiry_seconds - time() < 14 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} expires within 14 days"
          description: "Renew the file; Roost reads it by itself. If it is renewed already, 'roost status' says why it is not used."

      - alert: RoostReloadRefused
        expr: roost_config_last_reload_success == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refused its new configuration"
          description: "It serves with the one before, but may not start again. Run 'roost reload' there to see the mistakes, and correct them."

      - alert: RoostBalancersDisagree
        expr: max by (job, in) (roost_members_apart) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Balancers of {{ $labels.job }} have different {{ if eq $labels.in \"config\" }}routes or pools{{ else }}tables{{ end }}"
          description: "A key may go to different nodes. Run 'roost members' to see who differs; then check its file and its network."

      - alert: RoostDrainForgotten
        expr: max by (job, pool, node) (roost_node_duty{duty="draining"})
        for: 1d
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.node }} in pool {{ $labels.pool }} has been draining for a day"
          description: "Run 'roost nodes undrain' to give it traffic again, or remove the node."

# Alert rules for Roost. The balancers of one cluster should be scraped as one job.
groups:
  - name: roost
    rules:
      - record: job_pool:roost_came_home:ratio_rate5m
        # Pools with less than one request per second are excluded, because their share would be noise.
        expr: |
          sum by (job, pool) (rate(roost_came_home_total[5m]))
          / (sum by (job, pool) (rate(roost_came_home_total[5m])) + sum by (job, pool) (rate(roost_cold_requests_total[5m])) >= 1)

      - alert: RoostProblem
        # The codes that are excluded here and in RoostWarning have their own alerts below.
        expr: roost_problems{severity="error", code!="pool_empty"}
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}{{ with $labels.name }} for {{ $labels.kind }} {{ . }}{{ end }}"
          description: "Clients are refused or get errors. Run 'roost status' on that balancer for the cause and what to do."

      - alert: RoostWarning
        # The range bridges short gaps, as when a node keeps failing and recovering.
        expr: max_over_time(roost_problems{severity="warn", code!~"certificate_expiring|reload_failed|tables_differ|config_differs"}[3m])
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}{{ with $labels.name }} for {{ $labels.kind }} {{ . }}{{ end }}"
          description: "Run 'roost status' on that balancer for the cause and what to do."

      - alert: RoostNoHealthyNode
        # Every pool has slots, even a pool without nodes.
        expr: roost_table_slots unless on (job, instance, pool) (roost_node_up == 1 or roost_fallback_serving == 1)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no healthy node in pool {{ $labels.pool }}"
          description: "Run 'roost nodes' on that balancer to see why health checks fail. If other balancers are fine, check its network."

      - alert: RoostFewerRequestsComeHome
        expr: job_pool:roost_came_home:ratio_rate5m < avg_over_time(job_pool:roost_came_home:ratio_rate5m[1d]) - 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Fewer requests of pool {{ $labels.pool }} come home than usual"
          description: "Run 'roost top' for the reason. If homes are busy, add nodes. If homes are unavailable, look for nodes that keep failing."

      - alert: RoostErrors
        expr: |
          sum by (job, pool) (rate(roost_failed_requests_total[5m]))
          / sum by (job, pool) (rate(roost_requests_total[5m])) > 0.05
          or
          # The errors of a login service count as failures of its own pool, which no route has.
          sum by (job, pool) (rate(roost_requests_total{code_class="5xx"}[5m]))
          / sum by (job, pool) (rate(roost_requests_total[5m])) > 0.05
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Over 5% of the requests of pool {{ $labels.pool }} fail"
          description: "Run 'roost top'. If one node has the errors, drain it, unless its pool keeps data. roost_refusals_total shows the reasons for errors that Roost generates."

      - alert: RoostServiceCrashes
        expr: increase(roost_service_crashes_total[1h]) >= 3
        labels: { severity: warning }
        annotations:
          summary: "Service {{ $labels.service }} on {{ $labels.instance }} keeps crashing"
          description: "Run 'roost services logs {{ $labels.service }}' on that balancer. If the program was killed by SIGKILL, look for the OOM killer in dmesg."

      - alert: RoostCertificateExpires
        # The last sixth of the lifetime, but at most 14 days.
        expr: |
          roost_cert_expiry_seconds - time() < 14 * 86400
          unless roost_cert_expiry_seconds - time() >= roost_cert_lifetime_seconds / 6
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Renew the file; Roost reloads it automatically. If it is already renewed, 'roost status' shows why it is not in use."

      - alert: RoostReloadRefused
        expr: roost_config_last_reload_success == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refused its new configuration"
          description: "The previous configuration is still in use, but a restart may fail. Run 'roost reload' on that balancer to see the errors, and fix them."

      - alert: RoostBalancersDisagree
        expr: max by (job, in) (roost_members_apart) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Balancers of {{ $labels.job }} have different {{ if eq $labels.in \"config\" }}routes or pools{{ else }}tables{{ end }}"
          description: "A key may go to different nodes. Run 'roost members' to see which balancer differs, then check its configuration and network."

      - alert: RoostDrainForgotten
        expr: max by (job, pool, node) (roost_node_duty{duty="draining"})
        for: 1d
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.node }} in pool {{ $labels.pool }} has been draining for a day"
          description: "Run 'roost nodes undrain' to give it traffic again, or remove the node."

# promtool test rules rules_test.yaml. A test without exp_alerts asserts that the alert does not fire.
rule_files: [ rules.yaml ]
evaluation_interval: 1m
tests:
  - name: an error lasts; a brief one, a warning, or one with its own alert does not count
    interval: 1m
    input_series:
      - { series: 'roost_problems{instance="lb1",code="service_failing",severity="error",kind="service",name="db"}', values: 1x5 stale }
      - { series: 'roost_problems{instance="lb1",code="pool_full",severity="error",kind="listener",name="web"}', values: _ 1 1 stale }
      - { series: 'roost_problems{instance="lb1",code="node_unhealthy",severity="warn",kind="pool",name="a"}', values: 1x10 }
      - { series: 'roost_problems{instance="lb1",code="pool_empty",severity="error",kind="pool",name="b"}', values: 1x10 }
    alert_rule_test:
      - { alertname: RoostProblem, eval_time: 1m }
      - { alertname: RoostProblem, eval_time: 7m }
      - alertname: RoostProblem
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, instance: lb1, code: service_failing, kind: service, name: db }
            exp_annotations:
              summary: "lb1 reports service_failing for service db"
              description: "Clients are refused or get errors. Run 'roost status' on that balancer for the cause and what to do."

  - name: a warning lasts, with a gap; a brief one, or one with its own alert, does not count
    interval: 1m
    input_series:
      - { series: 'roost_problems{instance="lb1",code="no_leader",severity="warn",kind="balancer"}', values: 1x7 stale 1x11 stale }
      - { series: 'roost_problems{instance="lb1",code="node_unhealthy",severity="warn",kind="pool",name="a"}', values: 1x10 stale }
      - { series: 'roost_problems{instance="lb1",code="reload_failed",severity="warn",kind="balancer"}', values: 1x30 }
    alert_rule_test:
      - { alertname: RoostWarning, eval_time: 14m }
      - { alertname: RoostWarning, eval_time: 25m }
      - alertname: RoostWarning
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, instance: lb1, code: no_leader, kind: balancer }
            exp_annotations:
              summary: "lb1 reports no_leader"
              description: "Run 'roost status' on that balancer for the cause and what to do."

  - name: the last node fails; one of two does not count
    interval: 1m
    input_series:
      - { series: 'roost_table_slots{instance="lb1",pool="a"}', values: 4096x30 }
      - { series: 'roost_node_up{instance="lb1",pool="a",node="n1"}', values: 0x30 }
      - { series: 'roost_node_up{instance="lb1",pool="a",node="n2"}', values: 1x9 0x9 1x10 }
      - { series: 'roost_table_slots{instance="lb2",pool="a"}', values: 4096x30 }
      - { series: 'roost_node_up{instance="lb2",pool="a",node="n2"}', values: 1x30 }
    alert_rule_test:
      - { alertname: RoostNoHealthyNode, eval_time: 9m }
      - { alertname: RoostNoHealthyNode, eval_time: 10m }
      - { alertname: RoostNoHealthyNode, eval_time: 25m }
      - alertname: RoostNoHealthyNode
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: critical, instance: lb1, pool: a }
            exp_annotations:
              summary: "lb1 has no healthy node in pool a"
              description: "Run 'roost nodes' on that balancer to see why health checks fail. If other balancers are fine, check its network."

  - name: a fallback pool serves
    interval: 1m
    input_series:
      - { series: 'roost_table_slots{instance="lb1",pool="a"}', values: 4096x5 }
      - { series: 'roost_node_up{instance="lb1",pool="a",node="n1"}', values: 0x5 }
      - { series: 'roost_fallback_serving{instance="lb1",pool="a"}', values: 1x5 }
    alert_rule_test:
      - { alertname: RoostNoHealthyNode, eval_time: 4m }

  - name: a pool has no node
    interval: 1m
    input_series:
      - { series: 'roost_table_slots{instance="lb1",pool="a"}', values: 4096x5 }
    alert_rule_test:
      - alertname: RoostNoHealthyNode
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, instance: lb1, pool: a }
            exp_annotations:
              summary: "lb1 has no healthy node in pool a"
              description: "Run 'roost nodes' on that balancer to see why health checks fail. If other balancers are fine, check its network."

  - name: a share falls to a half; one that was always low, or is of few requests, does not count
    interval: 1m
    input_series:
      - { series: 'roost_came_home_total{pool="a"}', values: 0+6000x300 1803000+3000x40 }
      - { series: 'roost_cold_requests_total{pool="a",reason="busy"}', values: 0x300 3000+3000x40 }
      - { series: 'roost_came_home_total{pool="low"}', values: 0+3000x340 }
      - { series: 'roost_cold_requests_total{pool="low",reason="busy"}', values: 0+3000x340 }
      - { series: 'roost_came_home_total{pool="few"}', values: 0+10x300 3000x40 }
      - { series: 'roost_cold_requests_total{pool="few",reason="gone"}', values: 0x300 10+10x40 }
    alert_rule_test:
      - { alertname: RoostFewerRequestsComeHome, eval_time: 300m }
      - { alertname: RoostFewerRequestsComeHome, eval_time: 310m }
      - alertname: RoostFewerRequestsComeHome
        eval_time: 325m
        exp_alerts:
          - exp_labels: { severity: warning, pool: a }
            exp_annotations:
              summary: "Fewer requests of pool a come home than usual"
              description: "Run 'roost top' for the reason. If homes are busy, add nodes. If homes are unavailable, look for nodes that keep failing."

  - name: a tenth fails; a hundredth, or a burst, does not count
    interval: 1m
    input_series:
      - { series: 'roost_requests_total{pool="a",code_class="2xx"}', values: 0+900x60 }
      - { series: 'roost_requests_total{pool="a",code_class="5xx"}', values: 0x30 100+100x30 }
      - { series: 'roost_requests_total{pool="b",code_class="2xx"}', values: 0+990x60 }
      - { series: 'roost_requests_total{pool="b",code_class="5xx"}', values: 0+10x10 1100+10x50 }
      - { series: 'roost_failed_requests_total{pool="a"}', values: 0x30 100+100x30 }
      - { series: 'roost_failed_requests_total{pool="b"}', values: 0+10x10 1100+10x50 }
    alert_rule_test:
      - { alertname: RoostErrors, eval_time: 15m }
      - { alertname: RoostErrors, eval_time: 22m }
      - { alertname: RoostErrors, eval_time: 30m }
      - alertname: RoostErrors
        eval_time: 50m
        exp_alerts:
          - exp_labels: { severity: critical, pool: a }
            exp_annotations:
              summary: "Over 5% of the requests of pool a fail"
              description: "Run 'roost top'. If one node has the errors, drain it, unless its pool keeps data. roost_refusals_total shows the reasons for errors that Roost generates."

  - name: the visitors of a pool get the errors of their login service
    interval: 1m
    input_series:
      - { series: 'roost_requests_total{pool="app",code_class="2xx"}', values: 0+900x30 }
      - { series: 'roost_requests_total{pool="app",code_class="5xx"}', values: 0+100x30 }
      - { series: 'roost_failed_requests_total{pool="app"}', values: 0x30 }
      - { series: 'roost_failed_requests_total{pool="login"}', values: 0+100x30 }
    alert_rule_test:
      - alertname: RoostErrors
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, pool: app }
            exp_annotations:
              summary: "Over 5% of the requests of pool app fail"
              description: "Run 'roost top'. If one node has the errors, drain it, unless its pool keeps data. roost_refusals_total shows the reasons for errors that Roost generates."

  - name: a certificate has 14 days and 2 hours at first
    interval: 1m
    input_series:
      - { series: 'roost_cert_expiry_seconds{instance="lb1",file="a.pem"}', values: 1216800x240 }
      - { series: 'roost_cert_expiry_seconds{instance="lb1",file="b.pem"}', values: 5184000x240 }
    alert_rule_test:
      - { alertname: RoostCertificateExpires, eval_time: 2h }
      - alertname: RoostCertificateExpires
        eval_time: 4h
        exp_alerts:
          - exp_labels: { severity: warning, instance: lb1, file: a.pem }
            exp_annotations:
              summary: "a.pem on lb1 expires in 13d 22h 0m 0s"
              description: "Renew the file; Roost reloads it automatically. If it is already renewed, 'roost status' shows why it is not in use."

  - name: a six-day certificate expires soon only on its last day
    interval: 1m
    input_series:
      - { series: 'roost_cert_expiry_seconds{instance="lb1",file="a.pem"}', values: 93600x240 }
      - { series: 'roost_cert_lifetime_seconds{instance="lb1",file="a.pem"}', values: 518400x240 }
    alert_rule_test:
      - { alertname: RoostCertificateExpires, eval_time: 2h }
      - alertname: RoostCertificateExpires
        eval_time: 4h
        exp_alerts:
          - exp_labels: { severity: warning, instance: lb1, file: a.pem }
            exp_annotations:
              summary: "a.pem on lb1 expires in 22h 0m 0s"
              description: "Renew the file; Roost reloads it automatically. If it is already renewed, 'roost status' shows why it is not in use."

  - name: a mistake stays; one that is corrected at once does not count
    interval: 1m
    input_series:
      - { series: 'roost_config_last_reload_success{instance="lb1"}', values: 1 0 0 1x6 0x10 }
    alert_rule_test:
      - { alertname: RoostReloadRefused, eval_time: 2m }
      - { alertname: RoostReloadRefused, eval_time: 9m }
      - alertname: RoostReloadRefused
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, instance: lb1 }
            exp_annotations:
              summary: "lb1 refused its new configuration"
              description: "The previous configuration is still in use, but a restart may fail. Run 'roost reload' on that balancer to see the errors, and fix them."

  - name: files differ for good; a rollout does not count
    interval: 1m
    input_series:
      - { series: 'roost_members_apart{job="roost",instance="lb1",in="config"}', values: 1x4 0x4 1x20 }
      - { series: 'roost_members_apart{job="roost",instance="lb2",in="config"}', values: 1x4 0x4 2x20 }
      - { series: 'roost_members_apart{job="roost",instance="lb1",in="epoch"}', values: 0x30 }
    alert_rule_test:
      - { alertname: RoostBalancersDisagree, eval_time: 4m }
      - { alertname: RoostBalancersDisagree, eval_time: 15m }
      - alertname: RoostBalancersDisagree
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: warning, job: roost, in: config }
            exp_annotations:
              summary: "Balancers of roost have different routes or pools"
              description: "A key may go to different nodes. Run 'roost members' to see which balancer differs, then check its configuration and network."

  - name: a drain lasts a day
    interval: 1m
    input_series:
      - { series: 'roost_node_duty{instance="lb1",pool="a",node="n1",duty="draining"}', values: 1x1500 }
      - { series: 'roost_node_duty{instance="lb1",pool="a",node="n2",duty="up"}', values: 1x1500 }
      - { series: 'roost_node_duty{instance="lb1",pool="a",node="n3",duty="draining"}', values: 1x600 }
    alert_rule_test:
      - { alertname: RoostDrainForgotten, eval_time: 23h }
      - alertname: RoostDrainForgotten
        eval_time: 25h
        exp_alerts:
          - exp_labels: { severity: info, pool: a, node: n1 }
            exp_annotations:
              summary: "n1 in pool a has been draining for a day"
              description: "Run 'roost nodes undrain' to give it traffic again, or remove the node."

  - name: a service keeps crashing; a single crash does not count
    interval: 1m
    input_series:
      - { series: 'roost_service_crashes_total{instance="lb1",service="shop"}', values: 0x60 1x10 2x10 3x80 }
      - { series: 'roost_service_crashes_total{instance="lb1",service="db"}', values: 0x60 1x100 }
    alert_rule_test:
      - { alertname: RoostServiceCrashes, eval_time: 75m }
      - { alertname: RoostServiceCrashes, eval_time: 150m }
      - alertname: RoostServiceCrashes
        eval_time: 90m
        exp_alerts:
          - exp_labels: { severity: warning, instance: lb1, service: shop }
            exp_annotations:
              summary: "Service shop on lb1 keeps crashing"
              description: "Run 'roost services logs shop' on that balancer. If the program was killed by SIGKILL, look for the OOM killer in dmesg."

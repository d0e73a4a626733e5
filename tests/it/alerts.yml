# Cases for `promtool test rules`: when the alerts in dist/ fire.
rule_files: [../../dist/prometheus-rules.yml]
evaluation_interval: 1m
tests:
  # One manager is left, without a majority.
  - interval: 1m
    input_series:
      - series: 'wsw_raft_has_leader{job="wsw", instance="a"}'
        values: '1 1 0+0x20'
      - series: 'wsw_raft_has_leader{job="wsw", instance="b"}'
        values: '1 1 1 1 0+0x20'
    alert_rule_test:
      - eval_time: 3m
        alertname: WswNoLeader
        exp_alerts: []
      - eval_time: 8m
        alertname: WswNoLeader
        exp_alerts:
          - exp_labels:
              job: wsw
              severity: critical
            exp_annotations:
              summary: The swarm has no leader
              description: Tasks go on, but nothing is started, replaced or changed until a majority of the managers is back.

  # An update takes two minutes; later a service stays below its number of replicas, and another
  # manager becomes the leader.
  - interval: 1m
    input_series:
      - series: 'wsw_swarm_missing_replicas{job="wsw", instance="a"}'
        values: '0 3 1 0 0 2 2 2 2 2 stale'
      - series: 'wsw_swarm_missing_replicas{job="wsw", instance="b"}'
        values: '_ _ _ _ _ _ _ _ _ _ _ 2+0x20'
    alert_rule_test:
      - eval_time: 12m
        alertname: WswReplicasMissing
        exp_alerts: []
      - eval_time: 20m
        alertname: WswReplicasMissing
        exp_alerts:
          - exp_labels:
              job: wsw
              severity: warning
            exp_annotations:
              summary: Services have fewer replicas than they should
              description: wsw service ls shows which ones, wsw service ps the reasons.

  # A backup is overdue for five minutes.
  - interval: 1m
    input_series:
      - series: 'wsw_swarm_overdue_backups{job="wsw", instance="a"}'
        values: '0 0 1+0x4 0+0x10'
    alert_rule_test:
      - eval_time: 3m
        alertname: WswBackupOverdue
        exp_alerts:
          - exp_labels:
              job: wsw
              severity: warning
            exp_annotations:
              summary: Scheduled backups of volumes are overdue
              description: wsw volume ls --cluster shows which ones, and the reasons.
      - eval_time: 10m
        alertname: WswBackupOverdue
        exp_alerts: []

  # A renewal fails for two hours, six days before the end.
  - interval: 1m
    input_series:
      - series: 'wsw_swarm_certificate_failures{job="wsw", instance="a", host="a.org"}'
        values: '1+0x120 0+0x10'
      - series: 'wsw_swarm_certificate_expiry_time_seconds{job="wsw", instance="a", host="a.org"}'
        values: '518400+0x120 7776000+0x10'
    alert_rule_test:
      - eval_time: 30m
        alertname: WswCertificateDoesNotRenew
        exp_alerts: []
      - eval_time: 90m
        alertname: WswCertificateDoesNotRenew
        exp_alerts:
          - exp_labels: {job: wsw, host: a.org, severity: warning}
            exp_annotations:
              summary: The certificate for a.org cannot be ordered or renewed
              description: wsw route ls shows the reason, and when the present one expires.
      - eval_time: 90m
        alertname: WswCertificateExpires
        exp_alerts:
          - exp_labels: {job: wsw, host: a.org, severity: critical}
            exp_annotations:
              summary: The certificate for a.org expires within a week
              description: Update its secret, or see in wsw route ls why it does not renew.
      - eval_time: 128m
        alertname: WswCertificateExpires
        exp_alerts: []

  # Two of 102 connections are refused.
  - interval: 1m
    input_series:
      - series: 'wsw_ingress_connections_total{job="wsw", instance="a", result="taken"}'
        values: '0+100x30'
      - series: 'wsw_ingress_connections_total{job="wsw", instance="a", result="no_task"}'
        values: '0 0 0 0 0 0+2x25'
    alert_rule_test:
      - eval_time: 4m
        alertname: WswConnectionsRefused
        exp_alerts: []
      - eval_time: 20m
        alertname: WswConnectionsRefused
        exp_alerts:
          - exp_labels:
              job: wsw
              instance: a
              severity: warning
            exp_annotations:
              summary: Published ports of a refuse more than 1 % of the connections
              description: The label result of wsw_ingress_connections_total says why.

  # One node loses its connection. Without a leader, there is one alert for the swarm and none for each
  # node.
  - interval: 1m
    input_series:
      - series: 'wsw_ready{job="wsw", instance="a"}'
        values: '1+0x9 0+0x10'
      - series: 'wsw_ready{job="wsw", instance="b"}'
        values: '1 0+0x20'
      - series: 'wsw_raft_has_leader{job="wsw", instance="a"}'
        values: '1+0x9 0+0x10'
    alert_rule_test:
      - eval_time: 5m
        alertname: WswNodeNotReady
        exp_alerts:
          - exp_labels:
              job: wsw
              instance: b
              severity: warning
            exp_annotations:
              summary: The node b has no connection to its swarm
              description: GET /readyz on the node gives the reason.
      - eval_time: 15m
        alertname: WswNodeNotReady
        exp_alerts: []

# Alerts for wsw. Each swarm has a job of its own, whose name begins with wsw.
#
# Some numbers come from the leader alone. Their range of 3 minutes covers the time until those of a
# new leader are scraped, so that a change of the leader does not restart the period of an alert.
groups:
  - name: wsw
    rules:
      - alert: WswDaemonDown
        expr: up{job=~"wsw.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The daemon on {{ $labels.instance }} does not answer
          description: Its tasks may still run. Look at the log of wsw.service on that machine.

      # Without a leader no node is ready; WswNoLeader is enough then.
      - alert: WswNodeNotReady
        expr: (wsw_ready == 0) unless on (job) (max by (job) (wsw_raft_has_leader) == 0)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The node {{ $labels.instance }} has no connection to its swarm
          description: GET /readyz on the node gives the reason.

      - alert: WswNoLeader
        expr: max by (job) (wsw_raft_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The swarm has no leader
          description: Tasks go on, but nothing is started, replaced or changed until a majority of the managers is back.

      - alert: WswManagerUnreachable
        expr: max by (job) (last_over_time(wsw_raft_unreachable_managers[3m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A manager does not answer the others
          description: wsw node ls shows which one. The swarm stops with the loss of the majority.

      - alert: WswElections
        expr: max by (job) (changes(wsw_raft_term[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: The managers elect a leader again and again
          description: Their machines, disks or links are too slow for the timing of elections (--raft-timing).

      - alert: WswSlowCommits
        expr: histogram_quantile(0.99, sum by (job, le) (rate(wsw_leader_commit_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Changes of the swarm take more than half a second
          description: The disks of the managers or the links between them are slow.

      - alert: WswNodeDown
        expr: max by (job) (last_over_time(wsw_swarm_nodes{state="down"}[3m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Nodes of the swarm are down
          description: wsw node ls shows which ones. Their tasks run elsewhere if other nodes have room.

      - alert: WswReplicasMissing
        expr: max by (job) (last_over_time(wsw_swarm_missing_replicas[3m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Services have fewer replicas than they should
          description: wsw service ls shows which ones, wsw service ps the reasons.

      - alert: WswBackupOverdue
        expr: max by (job) (last_over_time(wsw_swarm_overdue_backups[3m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Scheduled backups of volumes are overdue
          description: wsw volume ls --cluster shows which ones, and the reasons.

      - alert: WswCertificateDoesNotRenew
        expr: max by (job, host) (last_over_time(wsw_swarm_certificate_failures[3m])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The certificate for {{ $labels.host }} cannot be ordered or renewed
          description: wsw route ls shows the reason, and when the present one expires.

      - alert: WswCertificateExpires
        expr: max by (job, host) (last_over_time(wsw_swarm_certificate_expiry_time_seconds[3m])) - time() < 7 * 86400
        labels: {severity: critical}
        annotations:
          summary: The certificate for {{ $labels.host }} expires within a week
          description: Update its secret, or see in wsw route ls why it does not renew.

      - alert: WswShimsDie
        expr: increase(wsw_shim_deaths_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: A WebAssembly shim on {{ $labels.instance }} has died with its tasks
          description: The tasks were started again. The daemon's log has the reason.

      - alert: WswConnectionsRefused
        expr: |
          sum by (job, instance) (rate(wsw_ingress_connections_total{result!~"taken|relayed"}[5m]))
            / sum by (job, instance) (rate(wsw_ingress_connections_total[5m])) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Published ports of {{ $labels.instance }} refuse more than 1 % of the connections
          description: The label result of wsw_ingress_connections_total says why.

      - alert: WswFilesRunOut
        expr: process_open_fds{job=~"wsw.*"} / process_max_fds{job=~"wsw.*"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The daemon on {{ $labels.instance }} uses most of its file descriptors
          description: Raise LimitNOFILE in its unit.

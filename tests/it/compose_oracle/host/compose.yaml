x-box: &box
  image: box
  deploy: &fast {update_config: &quick {monitor: 100ms}}

services:
  plain: *box
  limited:
    <<: *box
    cpus: 0.5
    cpu_shares: 512
    cpuset: "0"
    mem_limit: 64m
    mem_reservation: 32m
    memswap_limit: 96m
    pids_limit: 50
    shm_size: 8m
    oom_score_adj: 300
    ulimits: {nofile: {soft: 1000, hard: 2000}, core: 0}
    sysctls: {net.core.somaxconn: 777, kernel.msgmax: 9000}
    cap_add: [NET_ADMIN]
    cap_drop: [CHOWN]
    security_opt: ["no-new-privileges:true"]
    cgroup: private
  quota:
    <<: *box
    cpu_period: 50000
    cpu_quota: 20000
    mem_limit: 64m
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE]
    security_opt: ["seccomp:unconfined"]
  deployed:
    <<: *box
    deploy:
      <<: *fast
      labels: {of.service: one}
      resources:
        limits: {cpus: "0.25", memory: 48m, pids: 40}
        reservations: {cpus: "0.01", memory: 16m}
  devices:
    <<: *box
    devices:
      - /dev/zero:/dev/short
      - {source: /dev/full, target: /dev/long, permissions: r}
    device_cgroup_rules: ["c 1:11 rwm"]
  privileged: {<<: *box, privileged: true}
  shared: {<<: *box, pid: host, ipc: host, uts: host, cgroup: host, userns_mode: host}

x-box: &box
  image: box
  deploy: &fast {update_config: &quick {monitor: 100ms}}

x-sleep: &sleep
  <<: *box
  command: sleep 1000

services:
  owner:
    <<: *box
    command: serve owner
    hostname: of-owner
    ipc: shareable
    environment: {ROUND: "${ROUND}"}
    ports: ["8080:81"]
    volumes: ["shared:/shared", "/anonymous", "./local:/local"]
  network: {<<: *box, command: serve joiner 81, network_mode: "service:owner"}
  chained: {<<: *sleep, network_mode: "service:network"}
  processes: {<<: *sleep, pid: "service:owner"}
  memory: {<<: *sleep, ipc: "service:owner"}
  mounts: {<<: *sleep, volumes_from: [owner]}
  read-only: {<<: *sleep, volumes_from: ["owner:ro"]}
  offline: {<<: *sleep, network_mode: none}
  client: {<<: *box, command: serve client}
  on-host: {<<: *sleep, network_mode: host}
  hooked:
    <<: *box
    environment: {ROUND: "${ROUND}"}
    volumes: ["shared:/shared"]
    post_start:
      - command: [sh, -c, 'echo "$$(id -u) $$PWD $$WORD $$ROUND" >/tmp/started']
        user: web
        working_dir: /www
        environment: {WORD: hook}
      - command: [sh, -c, 'cat /tmp/started >/tmp/second; grep CapEff /proc/self/status >/tmp/capabilities']
        privileged: true
  # Compose skips `pre_stop` when it replaces a container, so this one is scaled down.
  stopped:
    <<: *box
    command: [sh, -c, 'trap "echo signal >>/shared/stop; exit" USR1; echo start; sleep 1000 & wait']
    stop_signal: SIGUSR1
    scale: ${STOPPED}
    volumes: ["shared:/shared"]
    pre_stop:
      - command: [sh, -c, 'echo "$$(id -u) $$PWD $$WORD" >/tmp/stopping']
        user: web
        working_dir: /www
        environment: {WORD: hook}
      - command: [sh, -c, 'cat /tmp/stopping >>/shared/stop; grep CapEff /proc/self/status >/shared/capabilities']
        privileged: true
  stubborn:
    <<: *box
    command: [sh, -c, 'trap "echo ignored >>/shared/stubborn" TERM; echo start; while :; do sleep 1000 & wait; done']
    stop_signal: SIGTERM
    stop_grace_period: 1s
    environment: {ROUND: "${ROUND}"}
    volumes: ["shared:/shared"]

volumes:
  shared:

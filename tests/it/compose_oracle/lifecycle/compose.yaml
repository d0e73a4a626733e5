x-box: &box
  image: box
  deploy: &fast {update_config: &quick {monitor: 100ms}}

# Runs until the script writes an exit code to the pipe.
x-obedient: &obedient
  <<: *box
  command: [sh, -c, 'mkfifo /dev/shm/code; echo start; read code </dev/shm/code; rm /dev/shm/code; exit $$code']
x-checks: &checks {interval: 200ms, timeout: 4s, retries: 300}

services:
  slow:
    <<: *box
    # Is ready after its third check.
    command: [sh, -c, 'until [ "$$(cat /tmp/checks)" = ... ]; do usleep 50000; done 2>/dev/null; serve ready']
    healthcheck: {<<: *checks, test: [CMD-SHELL, "[ \"$$(cat /tmp/checks)\" = ... ] || printf . >>/tmp/checks; get localhost"]}
  after-healthy:
    <<: *box
    command: sh -c 'get slow; exec sleep 1000'
    depends_on: {slow: {condition: service_healthy}}
  migration:
    image: box
    command: sh -c 'echo migrated >>/state/migration'
    volumes: ["state:/state"]
  after-completed:
    <<: *box
    command: sh -c 'cat /state/migration; exec sleep 1000'
    volumes: ["state:/state"]
    depends_on:
      migration: {condition: service_completed_successfully}
      optional: {condition: service_started, required: false}
  optional: {<<: *box, profiles: [other]}
  seed: {<<: *box, command: echo start}
  never: {<<: *box, command: echo start, restart: "no"}
  default-fails: *obedient
  default-succeeds: *obedient
  always: {<<: *obedient, restart: always}
  unless-stopped: {<<: *obedient, restart: unless-stopped}
  on-failure-fails: {<<: *obedient, restart: on-failure}
  on-failure-succeeds: {<<: *obedient, restart: on-failure}
  policy:
    <<: *obedient
    deploy:
      <<: *fast
      restart_policy: {condition: on-failure, delay: 100ms, max_attempts: 1, window: 1h}
  checked:
    <<: *box
    restart: always
    healthcheck: {test: [CMD, test, "!", -e, /tmp/ill], interval: 200ms, timeout: 4s, retries: 2, start_period: 1m, start_interval: 100ms}
  unchecked: {<<: *box, image: ill, healthcheck: {disable: true}}
  none: {<<: *box, scale: 0}
  three: {<<: *box, deploy: {<<: *fast, replicas: 3}}

volumes:
  state:

# shellcheck shell=bash
# The order of start, restarts and health checks.

(cd "$WORK/images" && image ill '"Env": ["PATH=/bin"], "Cmd": ["sleep", "1000"],
  "Healthcheck": {"Test": ["CMD", "false"], "Interval": 100000000, "Retries": 1}')
up

# finish SERVICE CODE START: ends a service with this exit code, after that many starts.
finish() {
  until_true printed "$3" "$1" start
  until_true afresh inside "$1" 'test -p /dev/shm/code'
  inside "$1" "touch /tmp/mark; echo $2 >/dev/shm/code" >/dev/null
}
# starts KEY WHAT SERVICE
starts() { say "$1" "$2" "started $(logs "$3" | grep -c start), running $(count "$3")"; }

finish default-fails 3 1
finish default-succeeds 0 1
finish on-failure-succeeds 0 1
finish policy 3 1
finish policy 3 2
finish on-failure-fails 3 1
finish unless-stopped 0 1
finish always 0 1

told services.depends_on.condition service_healthy after-healthy
told services.depends_on.condition service_completed_successfully after-completed
say services.depends_on.required 'false, with an inactive service' "$(count after-completed) $(count optional --all)"
say services.scale 0 "$(count none --all)"
say services.deploy.replicas 3 "$(count three)"
inspected services.healthcheck.disable state unchecked '{{if .State.Health}}checked{{else}}{{.State.Status}}{{end}}'
until_true has 1 checked --filter health=healthy
inspected services.healthcheck 'interval, timeout, retries, start_period and start_interval' checked \
  '{{with .Config.Healthcheck}}{{.Interval}} {{.Timeout}} {{.Retries}} {{.StartPeriod}} {{.StartInterval}}{{end}}'
first=$(containers checked)
inside checked 'touch /tmp/ill'
# Succeeds once the container has failed many more checks than `retries`, or has ended.
is_ill() {
  local engine id
  read -r engine id <<<"$first"
  ! "$DOCKER" --host "$engine" inspect --format '{{.State.Running}} {{.State.Health.FailingStreak}}' "$id" | grep -x 'true [0-9]'
}
until_true is_ill

# These three ended last. Once they run again, the others would have been restarted too.
for service in on-failure-fails unless-stopped always; do until_true printed 2 $service start; done
starts services.restart 'default, exits with 0 at once' seed
starts services.restart 'default, exits with 0 later' default-succeeds
starts services.restart 'default, exits with 3' default-fails
starts services.restart no never
starts services.restart 'always, exits with 0' always
starts services.restart 'unless-stopped, exits with 0' unless-stopped
starts services.restart 'on-failure, exits with 3' on-failure-fails
starts services.restart 'on-failure, exits with 0' on-failure-succeeds
starts services.deploy.restart_policy 'condition, delay, max_attempts and window' policy
afresh can services.restart 'files of the container are kept' always 'test -e /tmp/mark'
say services.healthcheck 'an unhealthy container goes on' "$(verdict grep -qxF "$first" <(containers checked))"

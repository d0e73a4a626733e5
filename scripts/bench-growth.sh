# The group `growth` of `scripts/bench`: the CPU time of a node that gets many objects of one kind, one request
# after the other. The peer `tenth` is the same build with a tenth of them, so 10 is the ratio of linear growth.
# shellcheck shell=bash disable=SC2154,SC2034

# By kind: the labels of a service, its mounts, and its other fields. @ stands for the object's number.
declare -A service_of=(
  [services]='||'
  [routes]='"wsw.http.route":"s@.example.org","wsw.http.tls":"off"||'
  [certificates]='"wsw.http.route":"s@.localhost"||'
  [ports]='||,"EndpointSpec":{"Ports":[{"TargetPort":80}]}'
  [volumes]='|{"Type":"volume","Source":"v@","Target":"/data"}|'
  [backups]='"wsw.volume.backup":"0 0 1 1 *","wsw.volume.backup.to":"/unused","wsw.volume.backup.secret":"key"|{"Type":"volume","Source":"v@","Target":"/data"}|'
  [standbys]='"wsw.volume.standby":"1h"|{"Type":"volume","Source":"v@","Target":"/data"}|'
  [autoscalers]='"wsw.scale.target":"inflight=20","wsw.scale.max":"2"||'
  [schedules]='"wsw.cron":"0 0 1 1 *"||,"Mode":{"ReplicatedJob":{}}'
)

# Prints a configuration for curl with one request for each object.
requests() { # KIND COUNT IMAGE
  local path=$1/create body labels mounts rest number
  case $1 in
    users) path=wsw/users/create body='{"Name":"s@","Role":"admin","Issuer":"https://localhost","Claims":{"sub":"s@"}}' ;;
    secrets | configs) body='{"Name":"s@","Data":"eA=="}' ;;
    networks) body='{"Name":"s@","Driver":"overlay"}' ;;
    sources) path=wsw/stacks/s@/source body='{"Address":"https://localhost/s@.git"}' ;;
    releases)
      path=wsw/stacks/s@/releases
      body='{"Services":[{"Spec":{"Name":"s@_web","Labels":{"com.docker.stack.namespace":"s@"},"TaskTemplate":{"ContainerSpec":{"Image":"IMAGE"}}}}]}'
      ;;
    *)
      IFS='|' read -r labels mounts rest <<<"${service_of[$1]}"
      path=services/create body='{"Name":"s@","Labels":{'$labels'},"TaskTemplate":{"ContainerSpec":{"Image":"IMAGE","Mounts":['$mounts']}}'$rest'}'
      ;;
  esac
  for number in $(seq "$2"); do
    [ "$number" = 1 ] || echo next
    rest=${body//@/$number} rest=${rest//\"/\\\"}
    printf 'url = http://wsw/%s\nunix-socket = %s\njson = "%s"\nfail-with-body\n' "${path/@/$number}" "$base/1/s" "${rest/IMAGE/$3}"
    # The requests of a source to its repository would grow with the duration of the run.
    [ "$1" != sources ] || printf 'next\nurl = http://wsw/%s/pause\nunix-socket = %s\njson = {}\nfail-with-body\n' "${path/@/$number}" "$base/1/s"
  done
}

runs_tasks() { # COUNT
  local node sum=0
  for node in "${nodes[@]}"; do sum=$((sum + $(at "$node" info --format '{{.ContainersRunning}}'))); done
  [ "$sum" = "$1" ]
}

# Prints the milliseconds of CPU time of a new swarm's daemon and gateway, until all tasks of the objects run.
growth_cost() ( # SIDE KIND
  local count=$objects before
  [ "$1" != tenth ] || count=$((objects / 10))
  trap 'set +e; stop_nodes; rm -rf --one-file-system "$base"/[12] "$execs"/[12]' EXIT
  builds=("${1/tenth/wsw}")
  if [ "$2" = standbys ]; then start_swarms 2; else start_swarms 1; fi
  [ "$2" != users ] || at 1 swarm update --api-port 2376 --api-host 10.78.0.1 >/dev/null
  printf %s RESTIC_PASSWORD=word | at 1 secret create key - >/dev/null
  at 1 service create -q --name first "$root/guest-examples/target/wasm32-wasip2/release/hello_http.wasm" >/dev/null
  requests "$2" "$count" "$(at 1 service inspect --format '{{.Spec.TaskTemplate.ContainerSpec.Image}}' first)" >"$base/requests"
  before=$(cpu_time "${daemon_of[1]}")
  curl -sS --fail-early --noproxy '*' -K "$base/requests" >"$base/answers" || die "$2: $(tail -n 1 "$base/answers")"
  [[ $2 =~ secrets|configs|users|networks|schedules|sources ]] || await runs_tasks $((count + 1))
  mapfile -t pids < <(processes "${builds[0]}")
  divide $(($(cpu_time "${pids[@]}") - before)) 1000
)

measure_growth() {
  local kind objects
  "$root/scripts/guests"
  beside tenth
  for kind in ${KINDS:-services routes certificates ports volumes backups standbys schedules autoscalers secrets configs networks users sources releases}; do
    objects=${OBJECTS:-1000}
    # The limit of a swarm.
    [ "$kind" != standbys ] || objects=$((objects < 500 ? objects : 500))
    compare "CPU time to create $objects $kind" ms growth_cost "$kind"
  done
}

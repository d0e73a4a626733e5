# The groups of `scripts/bench` that compare with Docker's engine from Debian's development suite.
# All engines run at the same time, and the same stock clients measure them in turn. Each has network,
# mount and PID namespaces of its own, so that its processes exit with the first of them.
# Owns: the engines with their containers.
# shellcheck shell=bash disable=SC2154

declare -A engine_pid=() # of `unshare`
# `scripts/setup` fetches this client if the installed one is older.
stock_client=$cache/docker-newest/usr/bin/docker
[ -x "$stock_client" ] || stock_client=docker
on() { DOCKER_CONFIG=$base/config DOCKER_HOST=unix://$base/$1/s "$stock_client" "${@:2}"; } # ENGINE ARGUMENT…
first_process() { pgrep -P "${engine_pid[$1]}"; }                                           # ENGINE

# start_engine NAME COMMAND…: starts a daemon, and gives it the image `busybox`.
start_engine() {
  local directory=$base/$1
  mkdir -p "$directory/cgroup"
  # Docker reads the state of its interfaces in /sys, which shows those of the network namespace where
  # it was mounted, and waits if they are missing. The shell reaps the shims.
  # shellcheck disable=SC2016
  setsid unshare --net --mount --pid --fork --kill-child --mount-proc bash -ec '
    mount --rbind /sys/fs/cgroup "$0"
    mount -t sysfs sysfs /sys
    mount --rbind "$0" /sys/fs/cgroup
    umount -l "$0"
    ip link set lo up
    "$@" &
    trap "kill $!" TERM
    wait || wait' "$directory/cgroup" "${@:2}" -H "unix://$directory/s" --data-root "$directory/d" --exec-root "$execs/$1" \
    --pidfile "$directory/pid" >"$directory/log" 2>&1 &
  engine_pid[$1]=$!
  wait_limit=60 wait_until on "$1" version || die "$1 does not start: $(tail -n 3 "$directory/log")"
  on "$1" import "$work/busybox.tar" busybox >/dev/null
  [[ $(on "$1" run --rm busybox ip -o -4 address show eth0) == *inet* ]] || die "$1: a container has no address"
}

start_wsw() { # ENGINE BUILD RUNTIME
  start_engine "$1" "$work/$2/wsw" daemon
  [[ $("$work/$2/wsw" -H "unix://$base/$1/s" info) == *" with $3"* ]] || die "$1 does not run containers with $3"
  note_version "$3" "$3" --version
}

start_engines() { # [FLAG OF DOCKERD…]
  local build plugins=("$cache/docker-buildx/docker-buildx" "$cache/docker-compose/docker-compose")
  [ -x "${plugins[0]}" ] && [ -x "${plugins[1]}" ] || die "Docker's clients are missing: run scripts/setup"
  mkdir -p "$base/config/cli-plugins"
  ln -s "${plugins[@]}" "$base/config/cli-plugins/"
  beside Docker
  for build in "${builds[@]}"; do start_wsw "$build" "$build" crun; done
  has_peers || return 0
  fetch_dockerd
  # Docker's firewall rules are for traffic from and to other machines.
  PATH=$engine_programs/usr/sbin:$PATH XTABLES_LIBDIR=$(echo "$engine_programs"/usr/lib/*/xtables) \
    start_engine Docker dockerd --iptables=false --ip6tables=false --cgroup-parent "/${execs##*/}" "$@"
  note_version Docker on Docker version --format '{{.Server.Version}}'
  note_version runc runc --version
}

stop_engines() {
  local name pid
  for name in "${!engine_pid[@]}"; do
    pid=${engine_pid[$name]}
    # Removes containers first, because their cgroups would outlive the namespaces.
    on "$name" swarm leave --force
    for container in $(on "$name" ps -aq); do on "$name" rm -f "$container"; done
    kill "$(first_process "$name")"
    wait_until eval "! kill -0 $pid" || kill -9 "$pid"
    wait "$pid"
    remove_leftovers "$base/$name/d"
  done >/dev/null 2>&1
  find /sys/fs/cgroup -depth -type d -path "*/${execs##*/}*" -delete 2>/dev/null
}

# Prints the proportional set size of an engine's processes in KiB. It leaves out the shell around the
# engine, and the processes of containers, which have PID namespaces of their own.
engine_memory() { # ENGINE
  local first namespace pid
  first=$(first_process "$1")
  namespace=$(readlink "/proc/$first/ns/pid")
  # Processes may exit meanwhile.
  for pid in $(find /proc/[0-9]*/ns/pid -maxdepth 0 -lname "pid:?${namespace//[^0-9]/}?" 2>/dev/null | cut -d / -f 3 || true); do
    [ "$pid" = "$first" ] || cat "/proc/$pid/smaps_rollup" 2>/dev/null || true
  done | awk '/^Pss:/ { sum += $2 } END { print sum }'
}

# with_tasks ENGINE COUNT ARGUMENT…: runs the client, and waits until the manager counts so many running
# tasks. The stock client would take a large part of a CPU for these checks.
with_tasks() {
  local deadline=$((SECONDS + 120)) interval=0.005
  [ "$2" = 1 ] || interval=0.05
  on "$1" "${@:3}"
  until [[ $(curl -sf --unix-socket "$base/$1/s" 'http://localhost/v1.44/services?status=true') == *"\"RunningTasks\":$2,"* ]]; do
    [ $SECONDS -lt $deadline ] || die "$1: not all of $2 tasks run after two minutes"
    sleep "$interval"
  done
}
has_no_containers() { [ -z "$(on "$1" ps -aq)" ]; }

# Prints the times for creating a service and for scaling it to 50, and the KiB for each new container.
service_round() { # ENGINE
  local created scaled before after
  created=$(timed with_tasks "$1" 1 service create -d --no-resolve-image --name t --stop-signal KILL busybox tail -f /dev/null)
  before=$(engine_memory "$1")
  scaled=$(timed with_tasks "$1" 50 service scale -d t=50)
  after=$(engine_memory "$1")
  on "$1" service rm t >/dev/null
  await has_no_containers "$1"
  echo "$created $scaled $(((after - before) / 49))"
}

init_swarms() { for side in "${sides[@]}"; do on "$side" swarm init --advertise-addr 127.0.0.1 >/dev/null; done; }

measure_services() {
  start_engines
  if has_peers; then
    # wsw takes runc where crun fails.
    mkdir "$base/no-crun" && ln -s /bin/false "$base/no-crun/crun"
    PATH=$base/no-crun:$PATH start_wsw wsw-runc wsw runc
    sides+=(wsw-runc)
  fi
  init_swarms
  alternately service_round
  record '`service create`, until its task runs' ms 1
  record 'scale from 1 to 50 containers, wsw on crun' ms 2
  ! has_peers || record 'scale from 1 to 50 containers, wsw on runc' ms 2 wsw-runc
  record "memory for a task's container, without its own processes" KiB 3
}

client_time() { timed on "$@"; } # ENGINE ARGUMENT…
compose_time() {                 # ENGINE
  local compose=(on "$1" compose --progress quiet -f "$base/five.yaml")
  timed "${compose[@]}" up -d
  [ "$("${compose[@]}" ps -q --status running | wc -l)" = 5 ] || die "$1: not all five services run"
  "${compose[@]}" down
}
build_time() { client_time "$1" build -q -t built --no-cache - <"$base/Dockerfile"; } # ENGINE

measure_containers() {
  local side n
  start_engines
  printf 'name: five\nnetworks: {inside: {}}\nservices:\n' >"$base/five.yaml"
  for n in {1..5}; do echo "  s$n: {image: busybox, command: tail -f /dev/null, networks: [inside], stop_grace_period: 0s}"; done >>"$base/five.yaml"
  { echo 'FROM busybox' && for n in {1..20}; do echo 'RUN true'; done; } >"$base/Dockerfile"
  for side in "${sides[@]}"; do on "$side" run -d --name entered busybox tail -f /dev/null >/dev/null; done
  # Short commands vary most, and more rounds of them cost little.
  rounds=$((3 * rounds)) compare '`docker run --rm busybox true`' ms client_time run --rm busybox true
  rounds=$((3 * rounds)) compare '`docker exec true`' ms client_time exec entered true
  compare '`docker compose up -d` of five services with a network' ms compose_time
  compare '`docker build` of 20 steps `RUN true`, nothing cached' ms build_time
}

idle_memory() { sleep 0.2 && divide "$(engine_memory "$1")" 1024; } # ENGINE
measure_idle() {
  start_engines
  init_swarms
  sleep 35 # by then the daemon has released the memory for its start
  compare 'memory of an idle manager, with its helper processes' MiB idle_memory
}

in_engine() { nsenter -t "$(first_process "$1")" -n -m -p "${@:2}"; }        # ENGINE COMMAND…
from_client() { in_engine "$1" nsenter "--net=$base/$1/client" "${@:2}"; } # ENGINE COMMAND…
port_throughput() { transfer 192.0.2.1 from_client "$1"; }                 # ENGINE

# Each engine has a client in a network namespace of its own, behind a veth pair.
measure_ports() {
  local side
  start_engines --iptables=true
  for side in "${sides[@]}"; do
    touch "$base/$side/client"
    in_engine "$side" unshare "--net=$base/$side/client" true
    in_engine "$side" ip link add lan type veth peer name eth0 netns "$base/$side/client"
    in_engine "$side" sh -c 'ip address add 192.0.2.1/30 dev lan && ip link set lan up'
    from_client "$side" sh -c 'ip address add 192.0.2.2/30 dev eth0 && ip link set eth0 up'
    # The container runs this machine's iperf3.
    on "$side" run -d -p 5201:5201 -v /usr:/usr:ro -v /lib:/lib:ro -v /lib64:/lib64:ro --tmpfs /tmp busybox iperf3 -s >/dev/null
    await from_client "$side" iperf3 -c 192.0.2.1 -n 1M
  done
  compare 'TCP through a published port to a local container' Mbit/s port_throughput
}

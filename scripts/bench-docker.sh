# shellcheck shell=bash disable=SC2154
# Figures of single-node use (`docker run`, Compose, builds), compared with Docker's engine from
# Debian's development suite; `scripts/bench` sources this file. Needs root.
# Both engines run at the same time, and the same stock clients measure them in turn. Each has
# network, mount and process namespaces of its own, so that its processes end with the first of them.
# With NO_DOCKER=1 wsw runs alone. Owns: both engines with their data.

engines='' engines_exec='' # directories of both engines
declare -A engine_pid=()   # of `unshare`
# `scripts/setup` fetches this client if the installed one is older.
stock_client=$cache/docker-newest/usr/bin/docker
[ -x "$stock_client" ] || stock_client=docker
# on ENGINE ARGUMENT…: runs the stock client with `wsw` or `docker`.
on() { DOCKER_CONFIG=$engines/config DOCKER_HOST=unix://$engines/$1/s "$stock_client" "${@:2}"; }

# Prints the first of the usual directories that can hold the layers of overlay file systems. On others,
# Docker copies whole images (`vfs`), which would be an unfair comparison.
overlay_directory() {
  local base directory result
  for base in "${TMPDIR:-/tmp}" /var/lib "$memory_directory"; do
    directory=$(mktemp -d "$base/bXXXXX") || continue
    mkdir "$directory/lower" "$directory/upper" "$directory/work" "$directory/all"
    result=0
    unshare --mount mount -t overlay -o "lowerdir=$directory/lower,upperdir=$directory/upper,workdir=$directory/work" overlay "$directory/all" 2>/dev/null || result=1
    rm -rf "$directory"
    [ "$result" = 1 ] || { echo "$base" && return 0; }
  done
  return 1
}

# start_engine NAME COMMAND…: starts a daemon that listens at $engines/NAME/s.
start_engine() {
  local name=$1 directory=$engines/$1
  shift
  mkdir "$directory/cgroup"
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
    wait || wait' "$directory/cgroup" "$@" >"$directory/log" 2>&1 &
  engine_pid[$name]=$!
  until on "$name" version >/dev/null 2>&1; do
    kill -0 "${engine_pid[$name]}" 2>/dev/null || { tail -n 3 "$directory/log" >&2 && return 1; }
    sleep 0.05
  done
}

# Creates the image `busybox` on an engine and checks that containers have a network.
prepare_engine() {
  on "$1" import "$engines/busybox.tar" busybox >/dev/null || return 1
  on "$1" run --rm busybox ip -o -4 address show eth0 | grep -q inet || { say "$1: a container has no address" && return 1; }
}

start_engines() { # [FLAG OF DOCKERD…]
  local base tree
  [ -n "${NO_DOCKER:-}" ] || fetch_dockerd || return 1
  base=$(overlay_directory) || { say "no directory can hold an overlay file system" && return 1; }
  engines=$(mktemp -d "$base/bXXXXX")
  engines_exec=$(mktemp -d "$memory_directory/bXXXXX")
  chmod 755 "$engines" "$engines_exec"
  mkdir -p "$engines/wsw" "$engines/docker" "$engines/config/cli-plugins"
  ln -s "$cache/docker-buildx/docker-buildx" "$cache/docker-compose/docker-compose" "$engines/config/cli-plugins/"

  tree=$engines/busybox
  mkdir -p "$tree/bin"
  cp "$(command -v busybox)" "$tree/bin/busybox"
  "$tree/bin/busybox" --list | grep -vx busybox | while read -r applet; do ln -s busybox "$tree/bin/$applet"; done
  tar -C "$tree" -cf "$engines/busybox.tar" .

  start_engine wsw "$(realpath "$wsw")" daemon -H "unix://$engines/wsw/s" --data-root "$engines/wsw/d" --exec-root "$engines_exec/wsw" --pidfile "$engines/wsw/pid" || return 1
  prepare_engine wsw || return 1
  [ -z "${NO_DOCKER:-}" ] || return 0
  # Docker's rules of the firewall are for traffic from and to other machines.
  PATH=$engine_programs/usr/sbin:$PATH XTABLES_LIBDIR=$(echo "$engine_programs"/usr/lib/*/xtables) \
    start_engine docker dockerd -H "unix://$engines/docker/s" --data-root "$engines/docker/d" --exec-root "$engines_exec/docker" --pidfile "$engines/docker/pid" \
    --iptables=false --ip6tables=false --cgroup-parent "/${engines##*/}" "$@" || return 1
  prepare_engine docker
}

stop_engines() {
  local name pid containers
  [ -n "$engines" ] || return 0
  for name in "${!engine_pid[@]}"; do
    pid=${engine_pid[$name]}
    # Removes containers first, because their cgroups would outlive the namespaces.
    containers=$(on "$name" ps -aq 2>/dev/null) || true
    # shellcheck disable=SC2086
    [ -z "$containers" ] || on "$name" rm -f $containers >/dev/null 2>&1 || true
    pkill -TERM -P "$pid" || true
    wait_until eval "! kill -0 $pid" || kill -9 "$pid" || true
    wait "$pid" 2>/dev/null || true
  done
  engine_pid=()
  find /sys/fs/cgroup -depth -type d -path "*/${engines##*/}*" -exec rmdir {} + 2>/dev/null || true
  rm -rf --one-file-system "$engines" "$engines_exec"
  engines=
}

# alternately ROUNDS COMMAND [ARGUMENT…]: runs `COMMAND ENGINE ARGUMENT…` for each engine and prints
# `ENGINE VALUE` for each round. The engine that comes first changes with each round. One round
# before them is not counted.
alternately() {
  local rounds=$1 command=$2 round order engine value
  shift 2
  for round in $(seq 0 "$rounds"); do
    order='wsw docker'
    [ $((round % 2)) = 0 ] || order='docker wsw'
    [ -z "${NO_DOCKER:-}" ] || order=wsw
    for engine in $order; do
      value=$("$command" "$engine" "$@") || { say "$command $engine $* failed" && return 1; }
      [ "$round" = 0 ] || echo "$engine $value"
    done
  done
}
# compare WHAT UNIT ROUNDS COMMAND [ARGUMENT…]: adds a row with the medians and their ratio.
compare() {
  local values
  values=$(alternately "${@:3}") || return 0
  compare_column "$1" "$2" "$values" 1
}
# compare_column WHAT UNIT VALUES COLUMN: the same for one of several values of each round.
compare_column() {
  local values=$3 column=$4
  median_of() { awk -v e="$1" -v c="$column" '$1 == e { print $(c + 1) }' <<<"$values" | median; }
  row "$1" "$(awk -v o="$(median_of wsw)" -v t="$(median_of docker)" -v u="$2" 'BEGIN {
    printf "%s %s", o, u
    if (t > 0) printf ", %.2f of Docker'\''s (%s %s)", o / t, t, u
  }')"
}

run_time() {
  local begin
  begin=$(now)
  on "$1" run --rm busybox true || return 1
  since "$begin"
}

compose_time() {
  local begin took
  begin=$(now)
  on "$1" compose -f "$engines/five.yaml" up -d >/dev/null 2>&1 || return 1 # returns when all are started
  took=$(since "$begin")
  [ "$(on "$1" compose -f "$engines/five.yaml" ps -q --status running | wc -l)" = 5 ] || return 1
  on "$1" compose -f "$engines/five.yaml" down >/dev/null 2>&1 || return 1
  echo "$took"
}

# build_time ENGINE FILE [FLAG…]
build_time() {
  local begin
  begin=$(now)
  on "$1" build -q -t built "${@:3}" - <"$engines/$2" >/dev/null || return 1
  since "$begin"
}

# Part of the build times that no engine can change.
client_time() {
  local begin
  begin=$(now)
  on "$1" buildx version >/dev/null || return 1
  since "$begin"
}

# Proportional memory of an engine's processes without those of containers, which have process
# namespaces of their own.
engine_memory() {
  local first space
  first=$(pgrep -P "${engine_pid[$1]}")
  space=$(readlink "/proc/$first/ns/pid")
  # shellcheck disable=SC2046
  pss $(find /proc/[0-9]*/ns/pid -maxdepth 0 -lname "pid:*${space//[^0-9]/}*" 2>/dev/null | cut -d / -f 3)
}
# container_memory ENGINE [FLAG…]: KiB of the engine's memory for each of 20 running containers.
container_memory() {
  local count=20 before after containers
  before=$(engine_memory "$1")
  containers=$(for _ in $(seq "$count"); do on "$1" run -d "${@:2}" busybox tail -f /dev/null || exit 1; done) || return 1
  after=$(engine_memory "$1")
  # shellcheck disable=SC2086
  on "$1" rm -f $containers >/dev/null || return 1
  echo $(((after - before) / count))
}

measure_docker() {
  local few=$(((runs + 2) / 3)) n
  [ "$(id -u)" = 0 ] || { say "containers need root" && return 0; }
  start_engines || { say "Docker's engine and wsw do not both run here" && stop_engines && return 0; }
  say "$(on docker version --format 'Docker {{.Server.Version}}'), storage driver $(on docker info --format '{{.Driver}}')"

  printf 'name: five\nnetworks: {inside: {}}\nservices:\n' >"$engines/five.yaml"
  for n in 1 2 3 4 5; do echo "  s$n: {image: busybox, command: tail -f /dev/null, networks: [inside], stop_grace_period: 0s}"; done >>"$engines/five.yaml"
  printf 'FROM busybox\nENTRYPOINT ["tail", "-f", "/dev/null"]\n' >"$engines/one-step"
  { echo 'FROM busybox' && for n in $(seq 20); do echo 'RUN true'; done; } >"$engines/twenty-steps"

  compare "\`docker run --rm busybox true\`" s "$runs" run_time
  compare "\`docker compose up -d\` of five services with a network, all running" s "$few" compose_time
  compare "\`docker build\` of \`FROM\` and \`ENTRYPOINT\`, nothing cached" s "$runs" build_time one-step --no-cache
  compare "the same, all cached" s "$runs" build_time one-step
  compare "the client's own part of a build (\`docker buildx version\`)" s "$runs" client_time
  compare "\`docker build\` with 20 steps \`RUN true\`, nothing cached" s "$few" build_time twenty-steps --no-cache
  compare "memory of a running container beyond its own processes, of 20" KiB "$few" container_memory
  compare "the same with a published port" KiB "$few" container_memory -p 127.0.0.1::80
  stop_engines
}

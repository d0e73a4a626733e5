# shellcheck shell=bash disable=SC2154
# Figures of services of containers, on the two engines of `bench-docker.sh`; `scripts/bench` sources
# this file. Needs root. Owns: the image, and the containers of the bare runtime.

# make_image FILE [MB]: creates a small image in the format of `docker save`, with a layer of
# incompressible data if MB is given.
make_image() {
  local work applet id
  work=$(mktemp -d)
  mkdir -p "$work/tree/bin" "$work/tree/etc" "$work/out"
  cp /bin/busybox "$work/tree/bin/"
  for applet in sh tail sleep true; do ln -s busybox "$work/tree/bin/$applet"; done
  echo root:x:0:0:root:/root:/bin/sh >"$work/tree/etc/passwd"
  [ -z "${2:-}" ] || head -c "${2}M" /dev/urandom >"$work/tree/large"
  tar -C "$work/tree" -cf "$work/out/layer.tar" .
  id=$(sha256sum "$work/out/layer.tar" | cut -d ' ' -f 1)
  printf '{"architecture":"%s","os":"linux","config":{"Entrypoint":["tail"],"Cmd":["-f","/dev/null"],"Env":["PATH=/bin"],"StopSignal":"SIGKILL"},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
    "$(dpkg --print-architecture)" "$id" >"$work/out/config.json"
  printf '[{"Config":"config.json","RepoTags":["eon01/infinite:latest"],"Layers":["layer.tar"]}]' >"$work/out/manifest.json"
  tar -C "$work/out" -cf "$1" config.json manifest.json layer.tar
  rm -rf "$work"
}

# Seconds since the given time.
since() { awk -v a="$1" -v b="$(now)" 'BEGIN { printf "%.3f\n", (b - a) / 1e9 }'; }

# all_run ENGINE N: waits until the manager counts N running tasks. The stock client would take a large
# part of a CPU for these checks.
all_run() {
  local deadline=$((SECONDS + 120)) pause=0.005
  [ "$2" = 1 ] || pause=0.05
  until [[ $(curl -sf --unix-socket "$engines/$1/s" 'http://localhost/v1.44/services?status=true') == *"\"RunningTasks\":$2,"* ]]; do
    [ $SECONDS -lt $deadline ] || { say "$1: not all of $2 tasks run after two minutes" && return 1; }
    sleep "$pause"
  done
}
# Waits until so many containers of the service have a process.
only_left() { until [ "$(pgrep -xc -f 'tail -f /dev/null /dev/null' || true)" = "$1" ]; do sleep 0.02; done; }

# service_round ENGINE: prints the seconds for creating a service, for scaling 1 → 50, the KiB of the
# engine for each new container, and the seconds for scaling 50 → 1.
service_round() {
  local begin created up before memory down
  begin=$(now)
  on "$1" service create -d --no-resolve-image --name t --stop-signal KILL busybox tail -f /dev/null /dev/null >/dev/null && all_run "$1" 1 || return 1
  created=$(since "$begin")
  before=$(engine_memory "$1")
  begin=$(now)
  on "$1" service scale -d t=50 >/dev/null && all_run "$1" 50 || return 1
  up=$(since "$begin")
  memory=$((($(engine_memory "$1") - before) / 49))
  begin=$(now)
  on "$1" service scale -d t=1 >/dev/null && only_left 1 || return 1
  down=$(since "$begin")
  on "$1" service rm t >/dev/null && only_left 0 || return 1
  until [ -z "$(on "$1" ps -aq)" ]; do sleep 0.1; done
  echo "$created $up $memory $down"
}

# bare_time RUNTIME: seconds for 49 containers, 8 at once, with the runtime's own example of a spec.
# They have no shim, no overlay file system, no seccomp filter and no interface but loopback.
bare_time() {
  local bundle=$engines_exec/$1
  if [ ! -d "$bundle" ]; then
    # Concurrent starts would each try to create these.
    mkdir -p "$bundle" "$engines"/busybox/{dev,proc,sys}
    (cd "$bundle" && "$1" spec)
    sed -i -e 's/"terminal": true/"terminal": false/; s/^\(\s*\)"sh"$/\1"sleep", "600"/' -e "s|\"rootfs\"|\"$engines/busybox\"|" "$bundle/config.json"
  fi
  # shellcheck disable=SC2016
  unshare --mount --pid --fork --mount-proc bash -ec '
    umount /sys/fs/cgroup/unified 2>/dev/null || true
    each() { seq -f "$2-%g" 49 | xargs -P 8 -n 1 "$0" --root "$1/state" "${@:3}" >/dev/null; }
    begin=$(date +%s%N)
    each "$1" "$2" run -d -b "$1"
    echo $(($(date +%s%N) - begin))
    each "$1" "$2" delete -f' "$1" "$bundle" "${engines##*/}" | awk '{ printf "%.3f\n", $1 / 1e9 }'
}

exec_time() {
  local begin
  begin=$(now)
  on "$1" exec entered true || return 1
  since "$begin"
}

measure_exec() {
  local engine
  [ "$(id -u)" = 0 ] || { say "containers need root" && return 0; }
  start_engines || { say "the engines do not run here" && stop_engines && return 0; }
  for engine in "${!engine_pid[@]}"; do on "$engine" run -d --name entered busybox sleep 600 >/dev/null; done
  compare "\`docker exec true\` in a running container" s "$runs" exec_time
  stop_engines
}

measure_containers() {
  local engine values runtime rounds=$(((runs + 2) / 3))
  [ "$(id -u)" = 0 ] || { say "containers need root" && return 0; }
  start_engines || { say "the engines do not run here" && stop_engines && return 0; }
  for engine in "${!engine_pid[@]}"; do on "$engine" swarm init --advertise-addr 127.0.0.1 >/dev/null; done
  if values=$(alternately "$rounds" service_round); then
    compare_column "\`service create\` → 1/1 container running" s "$values" 1
    compare_column "scale 1 → 50 containers with network, all running" s "$values" 2
    compare_column "scale 50 → 1 containers, all processes gone" s "$values" 4
    compare_column "memory of a task's container beyond its own processes" KiB "$values" 3
  fi
  for runtime in crun runc; do
    [ -z "${NO_DOCKER:-}" ] && have "$runtime" || continue
    row "as many containers with bare \`$runtime run\`" "$(for _ in $(seq "$rounds"); do bare_time "$runtime"; done | median) s"
  done
  for engine in "${!engine_pid[@]}"; do on "$engine" swarm leave --force >/dev/null; done
  stop_engines
}

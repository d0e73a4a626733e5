#!/usr/bin/env bash
# Figures of tasks on other nodes and of the dashboard; `scripts/bench` sources this file.
# shellcheck shell=bash disable=SC2154

# A manager, and a worker with the service `box`.
box_on_worker() { # REPLICAS
  swarm 1 1
  make_image "$base/image"
  at 2 load -q -i "$base/image" >/dev/null
  at 1 service create -q --name box --replicas "$1" --constraint node.role==worker --no-resolve-image eon01/infinite >/dev/null
}

# Containers would outlive their daemons.
end_boxes() {
  at 1 service ls -q | while read -r id; do at 1 service rm "$id" >/dev/null; done
  until [ -z "$(ls "$execs/2/oci/b")" ]; do sleep 0.1; done
  end_swarm
}

exec_micros() { # NODE CONTAINER
  local begin
  begin=$(now)
  at "$1" exec "$2" true
  echo $((($(now) - begin) / 1000))
}

measure_remote() {
  local id near=() far=() first=() shown=() ended
  box_on_worker 1
  id=$(at 2 ps -q)
  for _ in $(seq "$runs"); do
    sleep 11 # by then the connection between the nodes has closed
    exec_micros 2 "$id" >/dev/null
    first+=("$(exec_micros 1 "$id")")
    for _ in {1..5}; do near+=("$(exec_micros 2 "$id")") far+=("$(exec_micros 1 "$id")"); done
  done
  row "\`exec true\` from a manager : on the task's node, in µs" "$(ratio_of "${far[*]}" "${near[*]}")"
  row "the same with a new connection between the nodes" "$(ratio_of "${first[*]}" "${near[*]}")"
  # The stream that the dashboard's page draws.
  curl -sN --unix-socket "$base/1/s" http://localhost/wsw/picture >"$base/picture" &
  spinners+=($!)
  for id in $(seq "$runs"); do
    at 1 service create -q --name "crash$id" --constraint node.role==worker --no-resolve-image eon01/infinite >/dev/null
    ended=$(now)
    at 2 kill "$(at 2 ps -q --filter "name=crash$id")" >/dev/null
    until grep -aq "\"name\":\"crash$id\"[^}]*\"crashing\"" "$base/picture"; do sleep 0.005; done
    shown+=($(($(now) - ended)))
  done
  row "a worker's task is killed → the dashboard's stream has the problem and its reason" "$(spread "${shown[@]}")"
  end_boxes
}

# CPU time in µs of a node's daemon and shims, and the bytes through its interface.
node_cost() { # NODE
  # Processes and threads may exit meanwhile.
  { grep -lsF "$execs/$1" /proc/[0-9]*/cmdline | sed 's|cmdline$|task/*/schedstat|' | xargs sh -c 'cat $@ 2>/dev/null' sh || true; } |
    awk '{ sum += $1 } END { printf "%d ", sum / 1000 }'
  inside "$1" cat /proc/net/dev | awk '/eth0/ { print $2 + $10 }'
}

# An idle worker with ten containers and no viewer, for PLOTS_SECONDS; with BEFORE also for that binary.
measure_plots() {
  local own=$wsw period=${PLOTS_SECONDS:-200} cpu bytes cpu_then bytes_then
  for wsw in "$own" ${BEFORE:+"$BEFORE"}; do
    box_on_worker 10
    sleep 65 # past the start, and the first measurement
    read -r cpu bytes < <(node_cost 2)
    sleep "$period"
    read -r cpu_then bytes_then < <(node_cost 2)
    row "idle worker with 10 containers, $period s, $([ "$wsw" = "$own" ] && echo now || echo before)" "$(((cpu_then - cpu) / 1000)) ms of CPU, $((bytes_then - bytes)) bytes"
    end_boxes
  done
  wsw=$own
}

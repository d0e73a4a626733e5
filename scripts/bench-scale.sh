# shellcheck shell=bash disable=SC2154
# Figures of services that follow their load: waking, growing, and the cost of sleeping; and of one
# server built for both generations of WASI. `scripts/bench` sources this file.
# Owns: the services and their load; the node and `wasmtime serve` are those of `scripts/bench`.

# Labels of a service that sleeps from its creation on. The target is never reached here.
asleep=(--replicas 0 --label wsw.scale.min=0 --label wsw.scale.max=1 --label wsw.scale.target=inflight=1000)

# first_requests PAGE ARGUMENT…: creates sleeping services with these flags and this image, and prints
# the median time of the first request to each.
first_requests() {
  local page=$1 number
  shift
  for number in $(seq "$runs"); do
    "$wsw" service create -d --name "s$number" "${asleep[@]}" -p "$((18100 + number)):80" "$@" >/dev/null
  done
  sleep 1 # lets the machine become idle
  for number in $(seq "$runs"); do
    curl -sf -m 60 -o /dev/null -w '%{time_total}\n' "http://127.0.0.1:$((18100 + number))$page"
  done | median | awk '{ printf "%.1f ms", $1 * 1e3 }'
  for number in $(seq "$runs"); do "$wsw" service rm "s$number" >/dev/null; done
}

measure_wake() {
  local image server=$guests/hello_http.wasm
  start_node
  # Compiles the guest, and leaves a process for shared tasks.
  "$wsw" service create --name warm "$server" >/dev/null
  row "first request to a sleeping Wasm service" "$(first_requests / "$server") (median of $runs services, connecting included)"
  row "the same, with a process of its own" "$(first_requests / --container-label wsw.wasm.group=own "$server")"
  if [ "$(id -u)" = 0 ]; then
    image=$(mktemp "${TMPDIR:-/tmp}/wXXXXX")
    make_image "$image"
    "$wsw" load -i "$image" >/dev/null
    rm -f "$image"
    "$wsw" service create --name unpacked eon01/infinite >/dev/null
    row "first request to a sleeping container service" "$(first_requests /passwd --entrypoint busybox eon01/infinite httpd -f -p 80 -h /etc) (median of $runs services)"
  else
    say "containers need root"
  fi
  stop_node
}

# running SERVICE: number of its running tasks.
running() { "$wsw" service ps "$1" --filter desired-state=running --format '{{.CurrentState}}' | grep -c '^Running' || true; }

# Requests in flight grow from 4 to 40, with a target of 2 for each replica. The new target is reached
# with 18 replicas, since a difference of a tenth changes nothing.
measure_grow() {
  local times=() begin quiet busy
  for _ in 1 2 3; do
    start_node
    "$wsw" service create --name g -p 18080:80 --label wsw.scale.min=1 --label wsw.scale.max=100 --label wsw.scale.target=inflight=2 "$guests/hello_http.wasm" >/dev/null
    wrk -t 1 -c 4 -d 60s http://127.0.0.1:18080/wait/50 >/dev/null &
    quiet=$!
    wait_limit=30 wait_until eval '[ "$(running g)" = 2 ]' || say "the number of replicas did not settle at 2"
    begin=$(now)
    wrk -t 1 -c 36 -d 60s http://127.0.0.1:18080/wait/50 >/dev/null &
    busy=$!
    if wait_limit=60 wait_until eval '[ "$(running g)" -ge 18 ]'; then times+=("$(since "$begin")"); else say "not 18 replicas after a minute"; fi
    kill "$quiet" "$busy" 2>/dev/null || true
    wait "$quiet" "$busy" 2>/dev/null || true
    stop_node
  done
  row "requests in flight × 10 at once → replicas at the new target" "$([ ${#times[@]} = 0 ] || printf '%s\n' "${times[@]}" | median) s (median of ${#times[@]})"
}

measure_asleep() {
  local count=1000 before after number
  start_node
  sleep 35 # by then the daemon has released the memory for its start
  before=$(memory)
  for number in $(seq "$count"); do
    "$wsw" service create -d --name "s$number" "${asleep[@]}" -p 80 "$guests/hello_http.wasm" >/dev/null
  done
  sleep 35
  after=$(memory)
  row "memory of $count sleeping services with a published port" "$(awk -v a="$after" -v b="$before" 'BEGIN { printf "%.1f MB", (a - b) / 1024 }')"
  stop_node
}

# rate_of PROGRAM: sets `rate` to the requests per second of the server for WASI 0.2 with this binary
# of wsw.
rate=
rate_of() {
  local wsw=$1
  start_node
  "$wsw" service create --name h -p 18080:80 "$guests/hello_http.wasm" >/dev/null
  # shellcheck disable=SC2046
  rate=$(load 16 18080 'Accept: */*' "$daemon" $(shims) | cut -d ' ' -f 1)
  stop_node
}

measure_hello() {
  local connections earlier=() current=()
  # wasmtime reuses instances of WASI 0.3 by default, as wsw does.
  local peer_flags="$peer_flags -Sp3 -Wcomponent-model-async"
  start_node
  "$wsw" service create --name h -p 18080:80 "$guests/hello_async.wasm" >/dev/null
  start_peer "$guests/hello_async.wasm"
  for connections in 1 16 128; do
    against "requests/s of a WASI 0.3 component, $connections keep-alive connections" "$connections" 'Accept: */*'
  done
  stop_peer
  stop_node
  [ -n "${BEFORE:-}" ] || { say "BEFORE=PATH compares WASI 0.2 with an earlier program of wsw" && return 0; }
  for _ in 1 2 3 4 5; do
    rate_of "$BEFORE" && earlier+=("$rate")
    rate_of "$wsw" && current+=("$rate")
  done
  row "requests/s of the same server for WASI 0.2, 16 connections, this version : an earlier one" \
    "$(awk -v c="$(printf '%s\n' "${current[@]}" | median)" -v e="$(printf '%s\n' "${earlier[@]}" | median)" 'BEGIN { printf "%.2f (%d : %d)", c / e, c, e }') (medians of 5)"
}

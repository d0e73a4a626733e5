#!/usr/bin/env bash
# Figures of WebAssembly applications; `scripts/bench` sources this file. Owns: the members of etcd, and
# the client of `run --watch`.
# shellcheck shell=bash disable=SC2154

peers=()
stop_peers() {
  [ ${#peers[@]} = 0 ] || { kill "${peers[@]}"; wait "${peers[@]}"; } 2>/dev/null || true
  peers=()
}

etcd_of() { inside "$1" "$cache/etcd/bin/etcdctl" --endpoints "10.78.0.$1:2379" "${@:2}"; } # NODE ARGUMENT…
start_etcd() {
  local n cluster=e1=http://10.78.0.1:2380,e2=http://10.78.0.2:2380,e3=http://10.78.0.3:2380
  fetch_conda etcd etcd
  for n in 1 2 3; do
    nsenter --net="/run/netns/$switch-$n" -- "$cache/etcd/bin/etcd" --name "e$n" --data-dir "$base/$n/etcd" --initial-cluster "$cluster" \
      --{listen,initial-advertise}-peer-urls="http://10.78.0.$n:2380" --{listen,advertise}-client-urls="http://10.78.0.$n:2379" >"$base/$n/etcd.log" 2>&1 &
    peers+=($!)
  done
  await 0.1 etcd_of 1 put k 0 >/dev/null 2>&1
}
etcd_leader() { for n in 1 2 3; do etcd_of $n endpoint status | awk -F ', ' -v n=$n '$(NF - 5) == "true" || $5 == "true" { print n }'; done; }
etcd_count() { etcd_of 1 get k -w fields | awk '$1 == "\"Version\"" { print $3 }'; }
store_count() { at 1 kv get --bucket counters bench k; }

# writes COUNT NODE ARGUMENT…: writes a second by 64 clients of HTTP/2, as the store itself has counted them.
writes() {
  local before
  before=$($1)
  inside "$2" h2load -c 64 -D "$seconds" "${@:3}" >/dev/null
  echo $((($($1) - before) / seconds))
}

measure_increments() {
  local ours=() theirs=() n
  have h2load || install_packages nghttp2-client
  swarm 3 0
  start_etcd
  # The clients of both are at the leader.
  at 1 service create -q --name c --constraint "node.id==$(node_id "$(leader 1)")" -p 18080:80 \
    --container-label wsw.wasm.keyvalue=swarm:bench "$guests/hello_service.wasm" >/dev/null
  at 1 kv set --bucket counters bench k 0
  # A transaction in gRPC's framing: if the version of k is less than 2^28 - 1, put k.
  printf '\0\0\0\0\x16\x0a\x0a\x08\x02\x1a\x01k\x20\xff\xff\xff\x7f\x12\x08\x12\x06\x0a\x01k\x12\x01v' >"$base/transaction"
  for _ in $(seq "$runs"); do
    n=$(leader 1)
    ours+=("$(writes store_count "$n" "http://10.78.0.$n:18080/count/k")")
    n=$(etcd_leader)
    theirs+=("$(writes etcd_count "$n" -d "$base/transaction" -H 'content-type: application/grpc' "http://10.78.0.$n:2379/etcdserverpb.KV/Txn")")
  done
  row "increments a second by guests, 64 clients, three managers : transactions of $("$cache/etcd/bin/etcd" --version | sed -n '1s/Version: //p')" \
    "$(ratio_of "${ours[*]}" "${theirs[*]}")"
  stop_peers
  end_swarm
}

# ratio_of LIST LIST: prints the ratio of their medians, and both.
ratio_of() { awk -v a="$(tr ' ' '\n' <<<"$1" | median)" -v b="$(tr ' ' '\n' <<<"$2" | median)" 'BEGIN { printf "%.2f (%d : %d)", a / b, a, b }'; }

measure_calls() {
  local inner=() outer=() id
  start_node
  cp "$guests/spin_lab.wasm" "$directory/"
  printf 'spin_manifest_version = 2\n[application]\nname = "calls"\n' >"$directory/spin.toml"
  for id in front back; do
    printf '[[trigger.http]]\nroute = "/%s/..."\ncomponent = "%s"\n[component.%s]\nsource = "spin_lab.wasm"\n' $id $id $id >>"$directory/spin.toml"
  done
  "$wsw" service create -q --name c -p 18080:80 --container-label wsw.wasm.allow-outbound=127.0.0.1:18080 "$directory/spin.toml" >/dev/null
  for _ in $(seq "$runs"); do
    inner+=("$(curl -sf -d '1000 http://back.spin.internal/health' http://127.0.0.1:18080/front/calls)")
    outer+=("$(curl -sf -d '1000 http://127.0.0.1:18080/back/health' http://127.0.0.1:18080/front/calls)")
  done
  row "µs for a call between two components : the same by HTTP on loopback" "$(ratio_of "${inner[*]}" "${outer[*]}")"
  stop_node
}

answers_as() { curl -s http://127.0.0.1:18080/instance | grep -q "$1"; }
measure_watch() {
  local times=() begin guest
  start_node
  # These containers keep the code of both, so that nothing is compiled later.
  for guest in hello_http hello_service; do "$wsw" create "$guests/$guest.wasm" >/dev/null; done
  cp "$guests/hello_http.wasm" "$directory/app.wasm"
  "$wsw" run --watch -p 18080:80 "$directory/app.wasm" >/dev/null 2>&1 &
  peers+=($!)
  for _ in $(seq "$runs"); do
    await 0.005 answers_as '^[^0-9]'
    begin=$(now)
    cp "$guests/hello_service.wasm" "$directory/app.wasm"
    await 0.005 answers_as '^[0-9]'
    times+=($(($(now) - begin)))
    cp "$guests/hello_http.wasm" "$directory/app.wasm"
  done
  row "\`run --watch\`: a file changes → the new guest answers, without compiling" "$(spread "${times[@]}")"
  stop_peers
  stop_node
}

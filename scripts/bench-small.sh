# shellcheck shell=bash disable=SC2154
# Figures of machines with 32 bits; `scripts/bench` sources this file. An armhf worker runs under
# qemu-user beside a manager of this machine. The interpreter that it needs, Pulley, is compared with
# native code without an emulator, in the wasmtime binary.

# Address of the emulated address space in qemu's own one. Its 4 GiB have nothing of qemu.
guest_base=$((1 << 36))

# Prints the MB of an emulated process that are resident: its code, libraries, heap and stacks.
guest_resident() { # PID
  local first value sum=0 is_guest=0
  while read -r first value _; do
    case $first in
      Rss:) sum=$((sum + is_guest * value)) ;;
      *-*) is_guest=$((16#${first%-*} >> 32 == guest_base >> 32)) ;;
    esac
  done <"/proc/$1/smaps"
  awk -v kib="$sum" 'BEGIN { printf "%.1f", kib / 1024 }'
}

measure_armhf() {
  local program=${ARMHF:-} times=() number begin
  [ -n "$program" ] || program=$(TARGET=armv7-unknown-linux-gnueabihf FEATURES="containers worker-only" "$root/scripts/release")
  "$root/scripts/setup-emulation"
  row "the stripped worker-only binary for armhf" "$(stat -c %s "$program" | awk '{ printf "%.1f MB", $1 / 1e6 }')"
  start_node
  start_worker env "QEMU_GUEST_BASE=$guest_base" "$program"
  sleep 35 # by then the daemon has released the memory for its start
  row "idle armhf worker, resident" "$(guest_resident "$worker") MB, and $(resident "$worker") MB with qemu"
  create() { "$wsw" service create -q --name "t$1" --constraint node.role==worker "$guests/tick.wasm" >/dev/null; } # returns when the task runs
  create 0 # the manager compiles
  for number in $(seq "$runs"); do
    begin=$(now)
    create "$number"
    times+=($(($(now) - begin)))
  done
  row "\`service create\` → running on the emulated armhf worker, whose code exists" "$(spread "${times[@]}")"
  stop_worker
  stop_node
}

measure_pulley() {
  local target round begin code peer_flags
  local -A rates=() durations=()
  [ -x "$wasmtime" ] || { say "nothing to measure Pulley with: WASMTIME=1" && return; }
  code=$(mktemp -d "${TMPDIR:-/tmp}/wXXXXX")
  for target in native pulley64; do
    "$wasmtime" compile --target "${target/native/$(host_target)}" -o "$code/$target" "$guests/compute.wasm"
  done
  for round in 1 2 3 4 5; do
    for target in native pulley64; do
      peer_flags="-Scli --target ${target/native/$(host_target)}"
      start_peer
      rates[$target]+="$(load 16 18081 'Accept: */*' "$peer" | cut -d ' ' -f 1) "
      stop_peer
      begin=$(now)
      "$wasmtime" run --allow-precompiled --target "${target/native/$(host_target)}" "$code/$target" >/dev/null
      durations[$target]+="$((($(now) - begin) / 1000)) "
    done
  done
  rm -rf "$code"
  # shellcheck disable=SC2086
  ratio() { awk -v a="$(printf '%s\n' $1 | median)" -v b="$(printf '%s\n' $2 | median)" -v unit="$3" 'BEGIN { printf "%.2f (%d : %d%s)", a / b, a, b, unit }'; }
  row "Pulley : native code, requests/s of \`hello-http\` with 16 connections" "$(ratio "${rates[pulley64]}" "${rates[native]}" "")"
  row "Pulley : native code, time of \`compute\`" "$(ratio "${durations[pulley64]}" "${durations[native]}" " µs")"
}

#!/usr/bin/env bash
# Figures of moves of volumes; `scripts/bench` sources this file. Owns: the ssh server of the comparison.
# shellcheck shell=bash disable=SC2154

ssh_server=''
stop_ssh() {
  [ -z "$ssh_server" ] || { kill "$ssh_server" && wait "$ssh_server"; } 2>/dev/null || true
  ssh_server=''
}

# Starts a server in the network of a node. It accepts one new key.
start_ssh() { # NODE
  stop_ssh
  [ -e "$base/key" ] || ssh-keygen -q -t ed25519 -N '' -f "$base/key"
  nsenter --net="/run/netns/$switch-$1" -- "$cache/sshd/usr/sbin/sshd" -D -f /dev/null -h "$base/key" -o "AuthorizedKeysFile=$base/key.pub" \
    -o StrictModes=no -o PasswordAuthentication=no -o PidFile=none -o "ListenAddress=10.78.0.$1" &
  ssh_server=$!
  await 0.01 inside "$1" bash -c "{ : </dev/tcp/10.78.0.$1/22; } 2>/dev/null"
}

# Repeats a command until it succeeds, for ten minutes at most.
await() { # INTERVAL COMMAND…
  local end=$((SECONDS + 600))
  until "${@:2}"; do
    [ "$SECONDS" -lt "$end" ] || die "waited in vain for: ${*:2}"
    sleep "$1"
  done
}

# fill DIRECTORY FILES: writes files of 16 MiB that do not compress.
fill() { for n in $(seq "$2"); do head -c 16M /dev/urandom >"$1/$n"; done; }
peak() { awk '/^VmHWM:/ { printf "%.0f MB", $2 / 1000 }' "/proc/${pids[$1]}/status"; }

# Moves the volume from a node to the other one. Prints the time of the first copy, and the pause.
# The task notes the times of its start, its stop signal and its exit, so nothing has to poll. It
# rewrites two of the files before it exits.
move_from() { # NODE
  local to=$((3 - $1)) begin data
  data=$base/$to/d/volumes/data/_data
  sync && sleep 2 # A move reads files again that are younger than this.
  begin=$(now)
  at 1 volume move -d data "$(node_id "$to")" >/dev/null
  await 0.5 has_restarted "$data" "$begin"
  echo "$(($(date -r "$data/signalled" +%s%N) - begin)) $(between "$data/stopped" "$data/started")"
  rm -rf "$base/$1"/d/volumes/.old-*
}
has_restarted() { # DIRECTORY SINCE
  [ -e "$1/stopped" ] && [ "$(date -r "$1/stopped" +%s%N)" -gt "$2" ] && [ "$1/started" -nt "$1/stopped" ]
}
is_idle() { [ -z "$(at "$1" ps -q)" ]; }
between() { echo $(($(date -r "$2" +%s%N) - $(date -r "$1" +%s%N))); }

measure_move() {
  local home=1 data round copies=() pauses=() restarts=() rsyncs=() copy pause begin image small
  have rsync || install_packages rsync
  fetch_sshd
  swarm 1 1
  image=$base/image.tar && make_image "$image"
  for round in 1 2; do at "$round" load -q -i "$image" >/dev/null; done
  at 1 node update --availability pause "$(node_id 2)" >/dev/null
  # shellcheck disable=SC2016
  at 1 service create -q --name db --mount source=data,target=/data --workdir /data --stop-signal TERM --entrypoint sh eon01/infinite -c \
    'trap "echo >signalled; for n in 1 2; do busybox dd if=/dev/urandom of=\$n bs=1M count=16 conv=notrunc; done; echo >stopped; exit" TERM; echo >started; tail -f /dev/null & wait' >/dev/null
  at 1 node update --availability active "$(node_id 2)" >/dev/null

  fill "$base/1/d/volumes/data/_data" 8
  move_from 1 >/dev/null && move_from 2 >/dev/null
  small="$(peak 1) and $(peak 2)"
  fill "$base/1/d/volumes/data/_data" 64
  for round in $(seq "${ROUNDS:-5}"); do
    data=$base/$home/d/volumes/data/_data
    start_ssh $((3 - home))
    sync && begin=$(now)
    inside "$home" rsync -aHXS --fsync -e "ssh -i $base/key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error" "$data/" "10.78.0.$((3 - home)):$base/copy"
    rsyncs+=($(($(now) - begin)))
    rm -rf "$base/copy"

    at 1 service update -d --force db >/dev/null
    await 0.5 has_restarted "$data" "$begin"
    restarts+=("$(between "$data/stopped" "$data/started")")

    read -r copy pause < <(move_from "$home")
    copies+=("$copy") pauses+=("$pause") home=$((3 - home))
  done
  stop_ssh
  middle() { printf '%s\n' "$@" | median; }
  row "first copy of 1 GiB, wsw : rsync over ssh" "$(awk -v a="$(middle "${copies[@]}")" -v b="$(middle "${rsyncs[@]}")" 'BEGIN { printf "%.2f (%.1f : %.1f s)", a / b, a / 1e9, b / 1e9 }')"
  row "pause of a move of 1 GiB with 32 MiB changed, beyond that of a restart" "$(awk -v a="$(middle "${pauses[@]}")" -v b="$(middle "${restarts[@]}")" 'BEGIN { printf "%.2f s (%.2f - %.2f s)", (a - b) / 1e9, a / 1e9, b / 1e9 }')"
  row "peak memory of both daemons after moves of 128 MiB; of 1 GiB" "$small; $(peak 1) and $(peak 2)"
  at 1 service rm db >/dev/null
  for round in 1 2; do await 0.05 is_idle "$round"; done
  end_swarm
}

# Sends 1 GiB from the network of one node to another node, with wsw and with rsync, over the same ssh server.
measure_import() {
  local round begin imports=() rsyncs=() source=$base/source
  have rsync || install_packages rsync
  fetch_sshd
  swarm 1 1
  start_ssh 1
  mkdir -p "$source" "$base/bin" && fill "$source" 64
  cat >"$base/bin/ssh" <<SCRIPT
#!/bin/bash
# The server's user has neither this wsw nor its socket.
exec $(command -v ssh) -i $base/key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error \\
  "\${@/#*dial-stdio*/$wsw -H unix://$base/1/s system dial-stdio}"
SCRIPT
  chmod +x "$base/bin/ssh"
  sync && sleep 2 # An import reads files again that are younger than this.
  for round in $(seq "${ROUNDS:-5}"); do
    sync && begin=$(now)
    inside 2 rsync -aHXS --fsync -e "$base/bin/ssh" "$source/" "10.78.0.1:$base/copy"
    rsyncs+=($(($(now) - begin)))
    rm -rf "$base/copy"
    sync && begin=$(now)
    inside 2 env "PATH=$base/bin:$PATH" "$wsw" -H ssh://10.78.0.1 volume import -q "data$round" "$source" >/dev/null
    imports+=($(($(now) - begin)))
    rm -rf "${base:?}/1/d/volumes/data$round/_data"/*
  done
  stop_ssh
  middle() { printf '%s\n' "$@" | median; }
  row "import of 1 GiB, wsw : rsync, both over ssh" "$(awk -v a="$(middle "${imports[@]}")" -v b="$(middle "${rsyncs[@]}")" 'BEGIN { printf "%.2f (%.1f : %.1f s)", a / b, a / 1e9, b / 1e9 }')"
  rm -rf "$source"
  end_swarm
}

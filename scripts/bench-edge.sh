#!/usr/bin/env bash
# Figures of edge nodes; `scripts/bench` sources this file. Owns: the routers of nodes behind NAT, and the
# machine that `node add` installs.
# shellcheck shell=bash disable=SC2154

# router NODE COMMAND…: runs a command on the router of a node.
router() { nsenter --net="/run/netns/$switch-$1-box" -- "${@:2}"; }

# Moves a node behind a home router, which takes over its address. All sites have the same private one.
# The router counts the node's bytes, and packets from the other site that are larger than a ping.
behind_router() { # NODE
  ip netns add "$switch-$1-box"
  ip -n "$switch-$1" link set eth0 netns "$switch-$1-box"
  printf '%s\n' "address add 10.78.0.$1/24 dev eth0" 'link set eth0 up' "link add lan up type veth peer name eth0 netns $switch-$1" \
    'address add 192.168.1.1/24 dev lan' | router "$1" ip -batch -
  printf '%s\n' 'link set eth0 up' 'address add 192.168.1.2/24 dev eth0' 'route add default via 192.168.1.1' | inside "$1" ip -batch -
  router "$1" sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
  router "$1" nft 'table ip router {
    counter total { }; counter direct { };
    chain out { type nat hook postrouting priority 100; oifname eth0 masquerade; };
    chain in { type filter hook input priority 0; iifname eth0 ct state new drop; };
    chain through { type filter hook forward priority 0; counter name total; iifname eth0 ip saddr != 10.78.0.1 udp length > 150 counter name direct; };
  }'
}
counted() { router "$1" nft list counter ip router "$2" | awk '$3 == "bytes" { print $4 }'; } # NODE COUNTER

# A manager and two sites, of which the second runs a service. The first one has not called it yet.
two_sites() { # HEARTBEAT
  local n
  end_swarm
  network 3
  member 1
  at 1 swarm init --dispatcher-heartbeat "$1" >/dev/null
  for n in 2 3; do
    behind_router $n
    member $n 192.168.1.2
    at $n swarm join --token "$(at 1 swarm join-token -q worker)" 10.78.0.1:23770 >/dev/null
  done
  # With the image at hand, the second site asks no other node for it.
  at 3 create "$guests/hello_http.wasm" >/dev/null
  at 1 service create -q --name h --constraint "node.id==$(node_id 3)" -p 18080:80 "$guests/hello_http.wasm" >/dev/null
  await 0.01 inside 2 sh -c 'ss -Hltn "sport = 18080" | grep -q .'
}
call_site() { inside 2 curl -sf -o /dev/null http://192.168.1.2:18080/; }
is_direct() { call_site && [ "$(counted 2 direct)" != 0 ]; }

measure_nat() {
  local first=() direct=() begin loading before period=120
  have nft || install_packages nftables
  for _ in $(seq "${ROUNDS:-9}"); do
    two_sites 5s
    begin=$(now)
    await 0.005 call_site
    first+=($(($(now) - begin)))
    await 0.005 is_direct
    direct+=($(($(now) - begin)))
  done
  row "two workers behind NAT: the first request from one to the other is answered" "$(spread "${first[@]}")"
  row "the same: an answer takes the direct path" "$(spread "${direct[@]}")"

  two_sites 5s
  router 2 ip route add blackhole 10.78.0.3
  inside 2 wrk -t 1 -c 16 -d 20s --timeout 10s http://192.168.1.2:18080/ >"$base/wrk" &
  loading=$!
  await 0.1 sh -c "'$wsw' -H unix://$base/1/s node ls | grep -q relayed"
  router 2 ip route delete blackhole 10.78.0.3
  wait $loading
  [ "$(counted 2 direct)" != 0 ] || die "the path has not changed"
  row "requests lost on 16 connections while their path changes from relayed to direct" \
    "$(tr -d , <"$base/wrk" | awk '/requests in/ { n = $1 } /Socket errors/ { lost += $4 + $6 + $8 + $10 } /Non-2xx/ { lost += $NF } END { print lost + 0, "of", n }')"

  two_sites 1m
  before=$(counted 2 total)
  sleep $period
  row "idle worker behind NAT with a heartbeat of a minute: IP packets in both directions" \
    "$(awk -v bytes=$(($(counted 2 total) - before)) -v period=$period 'BEGIN { printf "%.1f MB a day", bytes * 86400 / period / 1e6 }') (from $period s)"
  end_swarm
}

# Does to a node what a power failure does.
lose_power() { # NODE
  local processes
  mapfile -t processes < <(at "$1" ps -q | xargs "$wsw" -H "unix://$base/$1/s" inspect -f '{{.State.Pid}}' | grep -vx 0)
  mapfile -t -O ${#processes[@]} processes < <(grep -lsF "$execs/$1" /proc/[0-9]*/cmdline | cut -d / -f 3)
  { kill -9 "${pids[$1]}" "${processes[@]}"; wait "${pids[$1]}"; } 2>/dev/null || true
  awk -v f="$execs/$1/" 'index($2, f) == 1 { print $2 }' /proc/mounts | sort -r | xargs -r umount -l
  rm -rf --one-file-system "${execs:?}/$1"
  inside "$1" nft flush ruleset
}

measure_offline() {
  local guest=() container=() begin create
  swarm 1 1
  make_image "$base/image"
  at 2 load -q -i "$base/image" >/dev/null
  at 1 network create -d overlay site >/dev/null
  create=(at 1 service create -q --no-resolve-image --constraint node.role==worker --label wsw.offline=keep --network site)
  "${create[@]}" --name guest -p 18080:80 "$guests/hello_http.wasm" >/dev/null
  "${create[@]}" --name container -p 18081:80 --entrypoint busybox eon01/infinite httpd -f -h /etc >/dev/null
  cut_off 2
  for _ in $(seq "${ROUNDS:-9}"); do
    lose_power 2
    begin=$(now)
    member 2
    await 0.005 inside 2 curl -sf -o /dev/null http://10.78.0.2:18080/
    guest+=($(($(now) - begin)))
    await 0.005 inside 2 curl -sf -o /dev/null http://10.78.0.2:18081/passwd
    container+=($(($(now) - begin)))
  done
  row "reboot without a manager: start of the daemon → a kept Wasm task answers" "$(spread "${guest[@]}")"
  row "the same: a kept container answers, too" "$(spread "${container[@]}")"
  heal 2
  end_boxes
}

machine=''
# Boots a minimal Debian with systemd and OpenSSH in the network of the second node.
start_machine() { # ARCHIVE
  mkdir "$base/machine" && tar -C "$base/machine" -xf "$1"
  install -D -m 600 "$base/key.pub" "$base/machine$(echo ~root)"/.ssh/authorized_keys
  systemd-nspawn --quiet --register=no --keep-unit --network-namespace-path="/run/netns/$switch-2" --resolv-conf=off --timezone=off \
    --link-journal=no -D "$base/machine" --boot </dev/null >"$base/console" 2>&1 &
  machine=$!
  await 0.1 inside 1 "$base/ssh" -q 10.78.0.2 true
}
stop_machine() {
  [ -z "$machine" ] || { kill "$machine" && wait "$machine"; } 2>/dev/null || true
  machine=''
}

measure_add() {
  local times=() begin system packages=$CARGO_TARGET_DIR/bench-packages
  have systemd-nspawn || install_packages systemd-container
  have ssh || install_packages openssh-client
  system=$(debian_system bookworm systemd-sysv openssh-server)
  PACKAGE_DIR=$packages "$root/scripts/package" "$wsw" >/dev/null
  for _ in $(seq "${ROUNDS:-3}"); do
    network 2
    member 1
    at 1 swarm init >/dev/null
    ssh-keygen -q -t ed25519 -N '' -f "$base/key"
    printf '#!/bin/sh\nexec %s -F none -i %s -o BatchMode=yes -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=%s "$@"\n' \
      "$(type -P ssh)" "$base/key" "$base/hosts" | install /dev/stdin "$base/ssh"
    start_machine "$system"
    begin=$(now)
    inside 1 env "PATH=$base:$PATH" "$wsw" -H "unix://$base/1/s" node add --packages "$packages" ssh://root@10.78.0.2 >/dev/null
    times+=($(($(now) - begin)))
    stop_machine
    end_swarm
  done
  row "\`node add\`: a bare Debian with systemd → Ready, with the Debian package and no mirror in reach" "$(spread "${times[@]}")"
}

# shellcheck shell=bash disable=SC2154
# Figures of overlay networks between nodes, compared with a user-space WireGuard (boringtun);
# `scripts/bench` sources this file. The nodes are those of `bench-cluster.sh` (needs root).
# Programs run from the machine in the network of a container, so the images need none of them.
# Owns: the WireGuard tunnel between the first two nodes, and a VXLAN bridge between them.

boringtun_version=0.7.1
# Another program with the same arguments, such as wireguard-go, may take boringtun's place.
wireguard=${WIREGUARD:-$cache/boringtun-$boringtun_version/bin/boringtun-cli}
tunnel=wswb$$ servers=()

# attach SERVICE NODE: finds the container of a service on a node. `within SERVICE NODE COMMAND…`
# then runs a command in its network.
declare -A container=()
attach() { container[$1-$2]=$(at "$2" inspect --format '{{.State.Pid}}' "$(at "$2" ps -q --filter "name=^/$1[.]" | sed -n 1p)"); }
within() { nsenter --net="/proc/${container[$1-$2]}/ns/net" -- "${@:3}"; }
# serve NAMESPACE COMMAND…: starts a server in a network namespace, until `stop_servers`.
serve() {
  nsenter --net="$1" -- "${@:2}" >/dev/null 2>&1 &
  servers+=($!)
}
stop_servers() {
  [ ${#servers[@]} = 0 ] || { kill "${servers[@]}" && wait "${servers[@]}"; } 2>/dev/null || true
  servers=()
}
address() { within "$1" "$2" ip -o -4 addr show eth0 | awk '{ split($4, part, "/"); print part[1]; exit }'; }
vip() { at 1 service inspect --format '{{range .Endpoint.VirtualIPs}}{{.Addr}}{{end}}' "$1" | cut -d / -f 1; }

# boxes [FLAG…]: creates a network with these flags and a service of idle containers in it, one on each
# node.
boxes() {
  local image n
  image=$(mktemp "${TMPDIR:-/tmp}/wXXXXX")
  make_image "$image"
  for n in $(seq "$members"); do at "$n" load -q -i "$image" >/dev/null; done
  rm -f "$image"
  at 1 network create -d overlay "$@" bench >/dev/null
  at 1 service create -q --name box --mode global --network bench --stop-grace-period 0s eon01/infinite >/dev/null
  for n in $(seq "$members"); do attach box "$n"; done
}
# Stops the containers before their nodes, so that nothing of them is left.
end_boxes() {
  local n
  at 1 service ls -q | while read -r n; do at 1 service rm "$n" >/dev/null; done
  for n in $(seq "$members"); do until [ -z "$(ls "$execs/$n/oci/b" 2>/dev/null)" ]; do sleep 0.1; done; done
  end_swarm
}

# Connects the first two nodes with WireGuard: 10.79.0.1 and 10.79.0.2.
start_tunnel() {
  local n keys=() flags=()
  have wg || install_packages wireguard-tools
  if ! [ -x "$wireguard" ]; then
    say "building boringtun $boringtun_version"
    without_checksums cargo install -q --locked boringtun-cli --version "$boringtun_version" --root "$cache/boringtun-$boringtun_version"
  fi
  [[ $wireguard != *boringtun* ]] || flags=(--disable-drop-privileges)
  for n in 1 2; do
    keys[n]=$(wg genkey)
    serve "/run/netns/$switch-$n" "$wireguard" -f "${flags[@]}" "$tunnel-$n"
    wait_until inside "$n" wg show "$tunnel-$n" || die "$wireguard has made no interface"
  done
  for n in 1 2; do
    inside "$n" wg set "$tunnel-$n" private-key <(echo "${keys[n]}") listen-port 51820 \
      peer "$(wg pubkey <<<"${keys[3 - n]}")" allowed-ips 10.79.0.0/24 endpoint "10.78.0.$((3 - n)):51820"
    inside "$n" ip addr add "10.79.0.$n/24" dev "$tunnel-$n"
    inside "$n" ip link set "$tunnel-$n" mtu 1420 up
  done
}

# Connects two network namespaces, one on each of the first two nodes, by the kernel's VXLAN and
# bridges: 10.80.0.1 and 10.80.0.2. They end with the swarm.
start_bridge() {
  local n link
  for n in 1 2; do
    inside "$n" ip link add vx type vxlan id 42 dstport 4789 local "10.78.0.$n" remote "10.78.0.$((3 - n))"
    inside "$n" ip link add vxbr type bridge
    ip netns add "$switch-$n-box"
    inside "$n" ip link add box type veth peer name eth0 netns "$switch-$n-box"
    for link in vx box; do inside "$n" ip link set "$link" master vxbr mtu 1450 up; done
    inside "$n" ip link set vxbr up
    ip -n "$switch-$n-box" addr add "10.80.0.$n/24" dev eth0
    ip -n "$switch-$n-box" link set eth0 mtu 1450 up
  done
}

# Clock ticks (10 ms) that the whole machine has worked, the kernel's network included.
busy() { awk '$1 == "cpu" { print $2 + $3 + $4 + $7 + $8 }' /proc/stat; }
# transfer SERVER COMMAND…: runs iperf3 with this prefix and prints Mbit/s, and Mbit for each second
# of CPU time of both sides.
transfer() {
  local server=$1 before report
  shift
  before=$(busy)
  report=$("$@" iperf3 -c "$server" -t "$seconds" -f m)
  awk -v cpu="$(($(busy) - before))" -v s="$seconds" \
    '/receiver/ { for (i = 2; i <= NF; i++) if ($i == "Mbits/sec") rate = $(i - 1) } END { printf "%.0f %.0f\n", rate, rate * s * 100 / cpu }' <<<"$report"
}
# column NUMBER RESULT…: prints the median of one figure of several transfers.
column() { printf '%s\n' "${@:2}" | cut -d ' ' -f "$1" | median; }

# round_trip PAUSE SERVER COMMAND…: runs ping with this prefix and prints the median of 500 times in ms.
round_trip() { "${@:3}" busybox ping -c 500 -i "$1" "$2" | sed -n 's/.* time=\([0-9.]*\) ms.*/\1/p' | median; }

measure_overlay() {
  local ours=() theirs=() there pause
  have iperf3 || install_packages iperf3
  swarm 1 1
  boxes
  start_tunnel
  there=$(address box 2)
  serve "/proc/${container[box-2]}/ns/net" iperf3 -s
  serve "/run/netns/$switch-2" iperf3 -s -B 10.79.0.2
  # The first transfers also wait for servers and keys.
  until within box 1 iperf3 -c "$there" -t 1 >/dev/null 2>&1; do sleep 0.1; done
  until inside 1 iperf3 -c 10.79.0.2 -t 1 >/dev/null 2>&1; do sleep 0.1; done
  for _ in 1 2 3 4 5; do
    ours+=("$(transfer "$there" within box 1)")
    theirs+=("$(transfer 10.79.0.2 inside 1)")
  done
  row "TCP between containers on two nodes, for each second of CPU time, wsw : boringtun" \
    "$(awk -v o="$(column 2 "${ours[@]}")" -v t="$(column 2 "${theirs[@]}")" 'BEGIN { printf "%.2f (%d : %d Mbit)", o / t, o, t }'); $(column 1 "${ours[@]}") : $(column 1 "${theirs[@]}") Mbit/s"

  at 1 service create -q --name far --network bench --constraint "node.id==$(node_id 2)" --stop-grace-period 0s eon01/infinite >/dev/null
  for pause in 0.0002 0.01; do
    row "round trip through a VIP to another node, a ping every $pause s" \
      "$(round_trip "$pause" "$(vip far)" within box 1) ms; boringtun $(round_trip "$pause" 10.79.0.2 inside 1) ms"
  done
  stop_servers
  end_boxes
}

measure_plain() {
  local ours=() theirs=() there
  have iperf3 || install_packages iperf3
  swarm 1 1
  boxes --opt wsw.network.plain=true
  start_bridge
  there=$(address box 2)
  serve "/proc/${container[box-2]}/ns/net" iperf3 -s
  serve "/run/netns/$switch-2-box" iperf3 -s
  until within box 1 iperf3 -c "$there" -t 1 >/dev/null 2>&1; do sleep 0.1; done
  until inside 1-box iperf3 -c 10.80.0.2 -t 1 >/dev/null 2>&1; do sleep 0.1; done
  for _ in 1 2 3 4 5; do
    ours+=("$(transfer "$there" within box 1)")
    theirs+=("$(transfer 10.80.0.2 inside 1-box)")
  done
  row "TCP between containers on two nodes, without encryption, wsw : the kernel's VXLAN bridge" \
    "$(awk -v o="$(column 1 "${ours[@]}")" -v t="$(column 1 "${theirs[@]}")" 'BEGIN { printf "%.2f (%d : %d Mbit/s)", o / t, o, t }'); $(column 2 "${ours[@]}") : $(column 2 "${theirs[@]}") Mbit for each second of CPU time"
  stop_servers
  end_boxes
}

# Adds a transfer to `transferred`, through a port of the first node to a container on the second.
published_transfer() {
  swarm 1 1
  boxes
  at 1 service create -q --name far -p 5201:5201 --constraint "node.id==$(node_id 2)" --stop-grace-period 0s eon01/infinite >/dev/null
  attach far 2
  serve "/proc/${container[far-2]}/ns/net" iperf3 -s
  until inside 1 iperf3 -c 10.78.0.1 -t 1 >/dev/null 2>&1; do sleep 0.1; done
  transferred+=("$(transfer 10.78.0.1 inside 1)")
  stop_servers
  end_boxes
}

measure_published() {
  local transferred=() ours=() earlier=() shown
  have iperf3 || install_packages iperf3
  for _ in 1 2 3; do
    published_transfer
    ours+=("${transferred[-1]}")
    [ -n "${BEFORE:-}" ] || continue
    wsw=$BEFORE published_transfer
    earlier+=("${transferred[-1]}")
  done
  shown="$(column 1 "${ours[@]}") Mbit/s, $(column 2 "${ours[@]}") Mbit for each second of CPU time"
  [ -z "${BEFORE:-}" ] || shown+="; before: $(column 1 "${earlier[@]}") and $(column 2 "${earlier[@]}")"
  row "TCP through a published port to a container on another node" "$shown"
}

# Number of tasks that a container's DNS server knows for the service `web`.
known() { within box "$1" busybox nslookup -type=a tasks.web. 127.0.0.11 | grep -c '^Address: ' || true; }

# Returns true once a netfilter socket (protocol 12) in a node's router namespace has joined a group.
is_monitored() {
  nsenter --net="$execs/$1/net/router" -- cat /proc/net/netlink | awk '$2 == 12 && $4 !~ /^0+$/ { found = 1 } END { exit !found }'
}
# watch_node NODE ADDRESS: prints the time at which a task's address has left the node's virtual IPs,
# and then the time at which its DNS server knows one task only. It waits for the kernel's report:
# asking ten nodes in a loop would take the CPUs from them.
watch_node() {
  local line
  while read -r line; do
    [[ $line != "delete element "*" $2 "* ]] || break
  done
  echo "${EPOCHREALTIME/[.,]/}000"
  until [ "$(known "$1")" = 1 ]; do :; done
  echo "${EPOCHREALTIME/[.,]/}000"
}

measure_names() {
  local vips=() names=() watchers round n begin ending events
  swarm 1 9
  boxes
  for round in $(seq "${ROUNDS:-5}"); do
    at 1 service create -q --name web --replicas 2 --restart-condition none --network bench --constraint "node.id==$(node_id 2)" --stop-grace-period 0s eon01/infinite >/dev/null
    attach web 2
    ending=$(address web 2) watchers=()
    for n in $(seq "$members"); do
      exec {events}< <(exec nsenter --net="$execs/$n/net/router" -- stdbuf -oL nft monitor elements)
      servers+=($!)
      watch_node "$n" "$ending" <&"$events" >"$base/gone-$n" &
      watchers+=($!)
      exec {events}<&-
    done
    for n in $(seq "$members"); do
      until [ "$(known "$n")" = 2 ] && is_monitored "$n"; do sleep 0.05; done
    done
    begin=$(now)
    kill -9 "${container[web-2]}"
    wait "${watchers[@]}"
    stop_servers
    vips+=($(($(head -qn 1 "$base"/gone-* | sort -n | tail -n 1) - begin)))
    names+=($(($(tail -qn 1 "$base"/gone-* | sort -n | tail -n 1) - begin)))
    at 1 service rm web >/dev/null
    for n in $(seq "$members"); do until [ "$(known "$n")" = 0 ]; do sleep 0.05; done; done
  done
  row "a task exits → its virtual IP entry is gone on all of $members nodes" "$(spread "${vips[@]}")"
  row "→ its DNS record is gone, too" "$(spread "${names[@]}")"
  end_boxes
}

measure_netshim() {
  local pid
  swarm 1 0
  boxes
  at 1 service create -q --name many --replicas 99 --network bench --stop-grace-period 0s eon01/infinite >/dev/null
  pid=$(grep -lsF "$execs/1/net" /proc/[0-9]*/cmdline | cut -d / -f 3 | while read -r n; do ! tr '\0' '\n' <"/proc/$n/cmdline" | grep -qx net-shim || echo "$n"; done | sed -n 1p)
  row "net shim with 100 containers, resident" "$(resident "$pid") MB ($(pss "$pid") KiB with its part of shared pages)"
  end_boxes
}

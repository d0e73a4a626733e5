# The groups of `scripts/bench` with Wasm, the gateway, overlay networks and volumes. Each build of wsw
# has a swarm of its own. Node N has a network namespace with the address 10.78.0.N, behind one switch.
# Peers run in the namespaces of the first swarm. Owns: the nodes, their namespaces, and the peers.
# shellcheck shell=bash disable=SC2154

switch=wswb-$$ nodes=()
# By node: its build and its daemon. By side: the first node and, for a peer, its process.
declare -A build_of=() daemon_of=() manager_of=() process_of=()

inside() { nsenter --net="/run/netns/$switch-$1" -- "${@:2}"; }         # NODE COMMAND…
at() { "$work/${build_of[$1]}/wsw" -H "unix://$base/$1/s" "${@:2}"; } # NODE ARGUMENT…
node_id() { at "$1" info --format '{{.Swarm.NodeID}}'; }              # NODE
all_ready() { [ "$(at "$1" node ls --format '{{.Status}}' | grep -c Ready)" = "$2" ]; } # MANAGER COUNT

start_node() { # NODE BUILD
  nodes+=("$1") && build_of[$1]=$2
  ip netns add "$switch-$1"
  ip -n "$switch" link add "h$1" type veth peer name eth0 netns "$switch-$1"
  ip -n "$switch" link set "h$1" master br0 up
  inside "$1" sh -c "ip link set lo up && ip address add 10.78.0.$1/24 dev eth0 && ip link set eth0 up"
  mkdir "$base/$1"
  # Ctrl-C must not reach the daemon, which has to remove its tasks first.
  setsid nsenter --net="/run/netns/$switch-$1" -- "$work/$2/wsw" daemon -H "unix://$base/$1/s" --data-root "$base/$1/d" \
    --exec-root "$execs/$1" --pidfile "$base/$1/pid" --listen-addr "10.78.0.$1:23770" >"$base/$1/log" 2>&1 &
  daemon_of[$1]=$!
  wait_limit=60 wait_until at "$1" info || die "$2 does not start: $(tail -n 3 "$base/$1/log")"
}

# start_swarms SIZE PEER…: starts a swarm of one or two nodes for each build, and sets the sides.
start_swarms() {
  local side manager=1
  beside "${@:2}"
  for side in "${sides[@]}"; do manager_of[$side]=1; done
  ip netns add "$switch"
  ip -n "$switch" link add br0 up type bridge
  for side in "${builds[@]}"; do
    manager_of[$side]=$manager
    start_node $manager "$side"
    at $manager swarm init >/dev/null
    if [ "$1" = 2 ]; then
      start_node $((manager + 1)) "$side"
      at $((manager + 1)) swarm join --token "$(at $manager swarm join-token -q worker)" "10.78.0.$manager:23770" >/dev/null
    fi
    await all_ready $manager "$1"
    manager=$((manager + $1))
  done
}
import_everywhere() { for node in "${nodes[@]}"; do at "$node" import "$1" "$2" >/dev/null; done; } # ARCHIVE NAME

start_peer() { # NAME NETWORK_NAMESPACE COMMAND…
  HOME=$base nsenter --net="$2" -- "${@:3}" >"$base/$1.log" 2>&1 &
  process_of[$1]=$!
}
# Prints the processes of a side: for a build its first daemon, with net shim and gateway.
processes() { # SIDE
  echo "${process_of[$1]:-$(pgrep -f "(gateway-shim|--folder|--exec-root) $execs/${manager_of[$1]}")}"
}

has_no_tasks() { [ -z "$(at "$1" ps -q)" ]; }
stop_nodes() {
  local node pid
  for pid in "${process_of[@]}"; do kill "$pid" && wait "$pid"; done
  # Tasks outlive their daemon, so each node leaves its swarm first.
  for node in "${nodes[@]}"; do at "$node" swarm leave --force; done
  for node in "${nodes[@]}"; do
    wait_until has_no_tasks "$node"
    kill "${daemon_of[$node]}" && wait "${daemon_of[$node]}"
    # So do shims, whose arguments name this run's exec root.
    pgrep -f "$execs/$node" | xargs -r kill -9
    ip netns del "$switch-$node"
    remove_leftovers "$base/$node/d"
  done
  ip netns del "$switch"
  # The file of a node's router namespace is a mount.
  awk -v prefix="$execs/" 'index($2, prefix) == 1 { print $2 }' /proc/mounts | xargs -r umount -l
} >/dev/null 2>&1

# Prints the requests a second of 16 keep-alive connections; fails if a request does.
load() { # NODE ARGUMENT OF WRK…
  inside "$1" wrk -t 1 -c 16 -d "$seconds" "${@:2}" |
    awk '/Non-2xx|Socket errors/ { print > "/dev/stderr"; exit 1 } /^Requests.sec/ { print $2 }'
}
request_rate() { # SIDE PORT [PATH]
  local node=${manager_of[$1]} port=$2
  [ "$1" != wasmtime ] || port=$((port + 1))
  await inside "$node" curl -fs --noproxy '*' "http://10.78.0.$node:$port/"
  load "$node" "http://10.78.0.$node:$port/${3:-}"
}

compare_guest() { # WASI_VERSION GUEST PORT [FLAG OF WASMTIME…]
  local build guest=$root/guest-examples/target/wasm32-wasip2/release/$2.wasm
  for build in "${builds[@]}"; do at "${manager_of[$build]}" service create -q --name "$2" -p "$3:80" "$guest" >/dev/null; done
  ! has_peers || start_peer "$2" "/run/netns/$switch-1" "$wasmtime" serve -O pooling-allocator=y -Scli "${@:4}" --addr "10.78.0.1:$(($3 + 1))" "$guest"
  compare "requests to a WASI $1 component, 16 connections" requests/s request_rate "$3"
}

# Sets `wasmtime` to the path of that peer.
find_wasmtime() {
  local version
  has_peers || return 0
  # Neither Debian nor conda-forge has wasmtime. This is the version that wsw contains.
  version=$(sed -n 's/^wasmtime = { version = "=\([0-9.]*\)".*/\1/p' "$root/Cargo.toml")
  wasmtime=${WASMTIME:-$cache/wasmtime-$version/bin/wasmtime}
  if [ -z "${WASMTIME:-}" ] && ! [ -x "$wasmtime" ]; then
    say "building wasmtime $version, once"
    without_checksums env -u CARGO_TARGET_DIR cargo install -q --locked wasmtime-cli --version "$version" --root "$cache/wasmtime-$version"
  fi
  note_version wasmtime "$wasmtime" --version
}

# Prints the KiB of anonymous memory of these processes.
anonymous_memory() { # PID…
  local pid
  for pid in "$@"; do cat "/proc/$pid/smaps_rollup"; done | awk '/^Anonymous:/ { sum += $2 } END { print sum }'
}
# Prints the KiB for each further task of a guest: in daemon and shims of a new node, or in a process of wasmtime.
task_memory() ( # SIDE COUNT
  local guest=$root/guest-examples/target/wasm32-wasip2/release/tick.wasm before pids
  trap 'set +e; stop_nodes; rm -rf --one-file-system "$base/1" "$execs/1"' EXIT
  builds=("${1/wasmtime/wsw}")
  start_swarms 1
  if [ "$1" = wasmtime ]; then
    "$wasmtime" compile -o "$base/tick" "$guest"
    rm -f "$base/wasmtime.log"
    start_peer wasmtime "/run/netns/$switch-1" "$wasmtime" run --allow-precompiled "$base/tick"
    await grep -q 'tick 2' "$base/wasmtime.log"
    anonymous_memory "${process_of[wasmtime]}"
    return
  fi
  of_node() { mapfile -t pids < <(pgrep -f "$execs/1") && anonymous_memory "${pids[@]}"; }
  at 1 service create -q --name tick "$guest" >/dev/null
  before=$(of_node)
  at 1 service scale -d "tick=$(($2 + 1))" >/dev/null
  await runs_tasks $(($2 + 1))
  divide $(($(of_node) - before)) "$2"
)

measure_density() {
  local wasmtime
  "$root/scripts/guests"
  find_wasmtime
  beside wasmtime
  compare 'memory for each of 5,000 WebAssembly tasks' KiB task_memory 5000
}

# etcd has no increment, so it only puts a value, which is less than a read and a swap.
write_rate() { # SIDE
  [ "$1" = etcd ] || { request_rate "$1" 8040 count/visits && return; }
  await inside 1 curl -fs --noproxy '*' http://127.0.0.1:2379/health
  load 1 -s "$base/put.lua" http://127.0.0.1:2379/v3/kv/put
}

measure_keyvalue() {
  local build etcd=$cache/etcd/etcd guest=$root/guest-examples/target/wasm32-wasip2/release/hello_service.wasm
  "$root/scripts/guests"
  start_swarms 1 etcd
  for build in "${builds[@]}"; do
    at "${manager_of[$build]}" service create -q --name counter -p 8040:80 --container-label wsw.wasm.keyvalue=values "$guest" >/dev/null
  done
  if has_peers; then
    # Only unpacked: its package would start a service.
    [ -x "$etcd" ] || fetch_files etcd bookworm etcd-server usr/bin/etcd
    note_version etcd "$etcd" --version
    echo 'wrk.method, wrk.body = "POST", [[{"key": "dmlzaXRz", "value": "MQ=="}]]' >"$base/put.lua"
    start_peer etcd "/run/netns/$switch-1" "$etcd" --data-dir "$base/etcd"
  fi
  compare 'synced increments of a key-value store in a volume, 16 connections' requests/s write_rate
}

measure_wasm() {
  local wasmtime
  "$root/scripts/guests"
  find_wasmtime
  start_swarms 1 wasmtime
  compare_guest 0.2 hello_http 8020
  compare_guest 0.3 hello_async 8030 -Sp3 -Wcomponent-model-async
}

declare -A https_port=([wsw]=443 [before]=443 [Traefik]=4431 [HAProxy]=4432)
# Prints the microseconds of CPU time that these processes have used; fails if one has exited.
cpu_time() { # PID…
  local pid
  for pid in "$@"; do sed 's/.*) //' "/proc/$pid/stat"; done | awk -v hz="$(getconf CLK_TCK)" '{ sum += $12 + $13 } END { printf "%.0f\n", sum * 1e6 / hz }'
}
# Prints a proxy's microseconds of CPU time for each request of 32 clients; fails if a request does.
request_cost() { # SIDE FLAG_OF_H2LOAD PROTOCOL
  local node=${manager_of[$1]} port=${https_port[$1]} pids before after report
  local succeeded="protocol: $3.* 0 failed, 0 errored, 0 timeout.*codes: ([0-9]+) 2xx, 0 3xx, 0 4xx, 0 5xx"
  await inside "$node" curl -fsk --noproxy '*' --connect-to "::10.78.0.$node:" "https://web.example.com:$port/"
  mapfile -t pids < <(processes "$1")
  before=$(cpu_time "${pids[@]}")
  report=$(inside "$node" h2load "$2" -c 32 -D "$seconds" --connect-to "10.78.0.$node:$port" "https://web.example.com:$port/")
  after=$(cpu_time "${pids[@]}")
  [[ $report =~ $succeeded ]] || die "$1: requests failed: $report"
  divide $((after - before)) "${BASH_REMATCH[1]}"
}

# Starts Traefik and HAProxy in front of the first node's task.
start_proxies() {
  local task traefik=$cache/traefik/bin/traefik haproxy=$cache/haproxy/usr/sbin/haproxy
  fetch_conda traefik traefik || die "Traefik needs micromamba"
  install_packages liblua5.3-0 libopentracing-c-wrapper0
  # Its package would start a service.
  [ -x "$haproxy" ] || unpack_deb "$codename" haproxy "$cache/haproxy"
  note_version Traefik "$traefik" version
  note_version HAProxy "$haproxy" -v
  task=$(at 1 inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$(at 1 ps -q)"):8000
  echo "{http: {routers: {web: {rule: 'Host(\`web.example.com\`)', service: web, tls: {}}}, services: {web: {loadBalancer: {servers: [{url: 'http://$task'}]}}}},
    tls: {certificates: [{certFile: $base/web.pem, keyFile: $base/web.pem}]}}" >"$base/traefik.yml"
  start_peer Traefik "/run/netns/$switch-1" "$traefik" --entrypoints.web.address=":${https_port[Traefik]}" \
    --providers.file.filename="$base/traefik.yml" --global.checknewversion=false
  printf '%s\n' global 'maxconn 1000' 'listen web' 'mode http' "bind :${https_port[HAProxy]} ssl crt $base/web.pem alpn h2,http/1.1" \
    'option forwardfor' 'http-reuse always' "server web $task" >"$base/haproxy.cfg"
  start_peer HAProxy "/run/netns/$switch-1" "$haproxy" -db -f "$base/haproxy.cfg"
}

# Behind each proxy is nginx, which answers with 1 KiB.
measure_gateway() {
  local node
  "$root/scripts/programs"
  start_swarms 1 Traefik HAProxy
  import_everywhere "$cache/programs/nginx.tar" web
  openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=bench -addext 'subjectAltName=DNS:*.example.com' -keyout - 2>/dev/null >"$base/web.pem"
  for node in "${nodes[@]}"; do
    at "$node" secret create tls "$base/web.pem"
    at "$node" config create nginx - <<<"daemon off; pid /dev/shm/pid; events {} http { access_log off; keepalive_requests 1000000;
      $(printf '%s_temp_path /dev/shm; ' client_body proxy fastcgi uwsgi scgi) server { listen 8000; return 200 $(printf 'x%.0s' {1..1024}); } }"
    at "$node" service create -q --name web --user 33 --config nginx --label=wsw.http.{route=web.example.com,port=8000,tls=secret:tls} \
      --no-resolve-image web /usr/sbin/nginx -e stderr -c /nginx
  done >/dev/null
  ! has_peers || start_proxies
  compare 'CPU time of the gateway for an HTTPS request, HTTP/1.1' µs request_cost --h1 http/1.1
  compare 'CPU time of the gateway for an HTTPS request, HTTP/2' µs request_cost -m1 h2
}

# By side: the network namespace of the client, and the address of the server.
declare -A client_of=() server_of=()
task_network() { echo "/proc/$(at "$1" inspect --format '{{.State.Pid}}' "$(at "$1" ps -q)")/ns/net"; } # NODE
overlay_throughput() { transfer "${server_of[$1]}" nsenter --net="${client_of[$1]}" --; }                # SIDE

# Connects the first two nodes with WireGuard in user space, where wsw encrypts, too. The version of
# Debian 12 lacks segmentation offload, which would be an unfair comparison.
start_wireguard() {
  local node keys=() wireguard=$cache/wireguard-go/wireguard-go
  [ -x "$wireguard" ] || fetch_files wireguard-go sid wireguard-go usr/bin/wireguard-go
  note_version wireguard-go "$wireguard" --version
  for node in 1 2; do keys[node]=$(wg genkey); done
  for node in 1 2; do
    start_peer "wireguard-$node" "/run/netns/$switch-$node" "$wireguard" -f "$switch-$node"
    await inside $node wg show "$switch-$node"
    inside $node wg set "$switch-$node" private-key <(echo "${keys[node]}") listen-port 51820 \
      peer "$(wg pubkey <<<"${keys[3 - node]}")" allowed-ips 10.79.0.0/24 endpoint "10.78.0.$((3 - node)):51820"
    inside $node ip address add "10.79.0.$node/24" dev "$switch-$node"
    inside $node ip link set "$switch-$node" mtu 1420 up
  done
  start_peer iperf3 "/run/netns/$switch-2" iperf3 -s -B 10.79.0.2
  client_of['wireguard-go']=/run/netns/$switch-1 server_of['wireguard-go']=10.79.0.2
}

# This machine's iperf3 runs in the network namespaces of the containers.
measure_overlay() {
  local side node server
  start_swarms 2 wireguard-go
  import_everywhere "$work/busybox.tar" busybox
  for side in "${builds[@]}"; do
    node=${manager_of[$side]}
    at "$node" network create -d overlay bench >/dev/null
    at "$node" service create -q --name box --mode global --network bench --stop-signal KILL --no-resolve-image busybox tail -f /dev/null >/dev/null
    client_of[$side]=$(task_network "$node")
    server=$(task_network $((node + 1)))
    server_of[$side]=$(nsenter --net="$server" ip -o -4 address show eth0 | awk -F '[ /]+' 'NR == 1 { print $4 }')
    start_peer "iperf3-$side" "$server" iperf3 -s
  done
  ! has_peers || start_wireguard
  for side in "${sides[@]}"; do await nsenter --net="${client_of[$side]}" iperf3 -c "${server_of[$side]}" -n 1M; done
  compare 'encrypted TCP between containers on two nodes' Mbit/s overlay_throughput
}

volume_of() { echo "$base/$1/d/volumes/data/_data"; } # NODE
has_restarted() { [ -e "$1/signalled" ] && [ "$1/started" -nt "$1/signalled" ]; } # DIRECTORY

# Prints the time of a copy to the other node. For wsw, that is a move until its task gets the stop signal.
# The task notes the time of that signal, so that frequent checks need not take CPU time.
copy_time() { # SIDE
  local manager=${manager_of[$1]} from to target begin
  if [ "$1" = rsync ]; then
    sync
    timed inside 1 rsync -aHXS --fsync -e "ssh -F none -i $base/key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error" \
      "$base/files/" "10.78.0.2:$base/copy"
    rm -r "$base/copy"
    return
  fi
  from=$manager to=$((manager + 1))
  ! has_no_tasks "$from" || from=$to to=$manager
  target=$(node_id "$to")
  rm -f "$(volume_of "$from")/signalled"
  sync && sleep 2 # A move reads files again that are younger than this.
  begin=$(now)
  at "$manager" volume move -d data "$target" >/dev/null
  await eval "sleep 0.5 && has_restarted $(volume_of "$to")"
  divide $(($(date -r "$(volume_of "$to")/signalled" +%s%6N) - begin)) 1000
  await test ! -e "$(volume_of "$from")/1"
  rm -rf "$base/$from"/d/volumes/.old-*
}

measure_move() {
  local build node n
  start_swarms 2 rsync
  import_everywhere "$work/busybox.tar" busybox
  mkdir "$base/files"
  for n in {1..32}; do head -c 16M /dev/urandom >"$base/files/$n"; done
  for build in "${builds[@]}"; do
    node=${manager_of[$build]}
    at "$node" node update --availability pause "$(node_id $((node + 1)))"
    at "$node" service create -q --name db --mount source=data,target=/data --workdir /data --no-resolve-image busybox \
      sh -c 'trap "echo >signalled; exit" TERM; echo >started; tail -f /dev/null & wait'
    at "$node" node update --availability active "$(node_id $((node + 1)))"
    cp "$base"/files/* "$(volume_of "$node")"
  done >/dev/null
  if has_peers; then
    fetch_sshd
    note_version rsync rsync --version
    ssh-keygen -q -t ed25519 -N '' -f "$base/key"
    start_peer sshd "/run/netns/$switch-2" "$cache/sshd/usr/sbin/sshd" -D -f /dev/null -h "$base/key" -o "AuthorizedKeysFile=$base/key.pub" \
      -o StrictModes=no -o PasswordAuthentication=no -o PidFile=none -o ListenAddress=10.78.0.2
    await inside 1 bash -c ': </dev/tcp/10.78.0.2/22'
  fi
  compare 'copy of a volume with 512 MiB to another node' ms copy_time
}

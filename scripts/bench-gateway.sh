#!/usr/bin/env bash
# Figures of the gateway; `scripts/bench` sources this file. Owns: the other proxies, and pebble.
# shellcheck shell=bash disable=SC2154

start_beside() { # NAME COMMAND…: starts a peer on node 1
  HOME=$base nsenter --net="/run/netns/$switch-1" -- "${@:2}" >"$base/$1.log" 2>&1 &
  peers+=($!) && pids[$1]=$!
}
of_node() { pgrep -f "(gateway-shim|--folder|--exec-root) $execs/1"; } # daemon, net shim and gateway
gateway_pid() { pgrep -f "gateway-shim $execs/1"; }
make_certificate() { # NAME SUBJECT_ALT_NAME
  openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=bench -addext "subjectAltName=$2" -keyout - 2>/dev/null >"$base/$1.pem"
}
visit() { inside 1 curl -fsS --noproxy '*' -o /dev/null --connect-to "::10.78.0.$1:" "${@:2}" 2>/dev/null; } # NODE ARGUMENT…

# Starts nginx, which answers with 1 KiB, behind the gateway (port 443) and the peers (4431 to 4433).
start_proxies() {
  local task
  "$root/scripts/programs"
  fetch_conda traefik traefik && fetch_conda caddy caddy || die "Traefik and Caddy need micromamba"
  install_packages liblua5.3-0 libopentracing-c-wrapper0
  # Its package would start a service.
  [ -x "$cache/haproxy/usr/sbin/haproxy" ] || unpack_deb "$(. /etc/os-release && echo "$VERSION_CODENAME")" haproxy "$cache/haproxy"
  have h2load || install_packages nghttp2-client
  swarm 1 0
  make_certificate web 'DNS:*.example.com'
  at 1 secret create tls "$base/web.pem" >/dev/null
  at 1 import "$cache/programs/nginx.tar" web >/dev/null
  at 1 config create nginx - >/dev/null <<<"daemon off; pid /dev/shm/pid; events {} http { access_log off; keepalive_requests 1000000;
    $(printf '%s_temp_path /dev/shm; ' client_body proxy fastcgi uwsgi scgi) server { listen 8000; return 200 $(printf 'x%.0s' {1..1024}); } }"
  at 1 service create -q --name web --user 33 --config nginx --label=wsw.http.{route=web.example.com,port=8000,tls=secret:tls} \
    --no-resolve-image web /usr/sbin/nginx -e stderr -c /nginx >/dev/null
  task=$(at 1 inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$(at 1 ps -q)"):8000
  echo "{http: {routers: {web: {rule: 'Host(\`web.example.com\`)', service: web, tls: {}}}, services: {web: {loadBalancer: {servers: [{url: 'http://$task'}]}}}},
    tls: {certificates: [{certFile: $base/web.pem, keyFile: $base/web.pem}]}}" >"$base/traefik.yml"
  start_beside Traefik "$cache/traefik/bin/traefik" --entrypoints.web.address=:4431 --providers.file.filename="$base/traefik.yml" --global.checknewversion=false
  printf '{\nadmin off\nauto_https off\n}\nweb.example.com:4432 {\ntls %s %s\nreverse_proxy %s\n}\n' "$base"/web.pem{,} "$task" >"$base/Caddyfile"
  start_beside Caddy "$cache/caddy/bin/caddy" run --config "$base/Caddyfile"
  printf '%s\n' global 'maxconn 1000' 'listen web' 'mode http' "bind :4433 ssl crt $base/web.pem alpn h2,http/1.1" 'option forwardfor' \
    'http-reuse always' "server web $task" >"$base/haproxy.cfg"
  start_beside HAProxy "$cache/haproxy/usr/sbin/haproxy" -db -f "$base/haproxy.cfg"
  for port in 443 443{1,2,3}; do await 0.1 visit 1 -k "https://web.example.com:$port/"; done
}

# request_cost PORT FLAG PID…: nanoseconds of CPU time of these processes for each request of 32 clients.
request_cost() {
  local before count
  before=$(ticks "${@:3}")
  count=$(inside 1 h2load "$2" -c 32 -D "$seconds" --connect-to "10.78.0.1:$1" "https://web.example.com:$1/" | awk '/^status codes/ { print $3 }')
  echo $((($(ticks "${@:3}") - before) * 10000000 / count))
}

# add_routes NAME COUNT TLS: creates a service without tasks.
add_routes() {
  at 1 service create -d --name "$1" --replicas 0 --label "wsw.http.route=$(seq -s , -f "$1-%g.example.com" "$2")" --label "wsw.http.tls=$3" --no-resolve-image web >/dev/null
  await 0.1 is_routed "$1-$2"
}
is_routed() { [ "$(visit 1 -k -w '%{http_code}' "https://$1.example.com/")" = 503 ]; }

# shellcheck disable=SC2046
measure_gateway() {
  local flag peer port n small=() large=()
  start_proxies
  for flag in --h1 -m1; do
    local -A costs=()
    for _ in $(seq "$runs"); do
      costs[wsw]+="$(request_cost 443 $flag $(of_node)) " port=4430
      for peer in Traefik Caddy HAProxy; do ((++port)) && costs[$peer]+="$(request_cost $port $flag "${pids[$peer]}") "; done
    done
    for peer in Traefik Caddy HAProxy; do
      row "ns of CPU time for an HTTPS request, HTTP/$([ $flag = --h1 ] && echo 1.1 || echo 2), wsw : $peer" "$(ratio_of "${costs[wsw]% }" "${costs[$peer]% }")"
    done
  done
  stop_peers
  add_routes small 9 secret:tls
  for _ in $(seq "$runs"); do
    small+=("$(request_cost 443 --h1 $(of_node))")
    for n in {0..9}; do add_routes "large$n" 999 secret:tls; done
    large+=("$(request_cost 443 --h1 $(of_node))")
    at 1 service rm large{0..9} >/dev/null
    sleep 1 # lets the daemon become idle
  done
  row "the same with 10,000 routes : with 10" "$(ratio_of "${large[*]}" "${small[*]}")"
  at 1 service rm small >/dev/null
  kill -9 "$(gateway_pid)" # a new process has not had 10,000
  add_routes own 999 internal
  for n in $(seq 999); do await 0.1 is_routed "own-$n"; done
  request_cost 443 --h1 $(of_node) >/dev/null
  row "gateway with 1,000 routes and their certificates, each used, after the load" "$(($(pss "$(gateway_pid)") / 1024)) MB; $(resident "$(gateway_pid)") resident"
  at 1 swarm leave --force >/dev/null
  end_swarm
}

# request_time PORT: microseconds for each small request of a single client of HTTP/2.
request_time() {
  inside 1 h2load -c 1 -D "$seconds" --connect-to "10.78.0.1:$1" "http://api.example.com:$1/" |
    awk '/^finished in/ { rate = $4 } /^status codes/ { if ($5 + $7 + $9 == 0 && rate > 0) printf "%d", 1e6 / rate; else exit 1 }'
}

# hold PORT: starts 50 clients that read a large response slowly, and 50 whose response hardly moves.
hold() {
  local path
  for path in large watch; do
    for _ in {1..50}; do
      nsenter --net="/run/netns/$switch-1" -- curl -s --noproxy '*' --http2-prior-knowledge --limit-rate 1k -o /dev/null \
        --connect-to ::10.78.0.1: "http://api.example.com:$1/$path" &
      holders+=($!)
    done
  done
  await 0.1 has_clients "$1"
  sleep 2 # lets their buffers fill
}
has_clients() { [ "$(inside 1 ss -Ht state established "dst 10.78.0.1:$1" | wc -l)" -ge 100 ]; }

measure_grpc() {
  local task proxy alone held holders
  "$root/scripts/programs"
  fetch_conda traefik traefik || die "Traefik needs micromamba"
  have h2load || install_packages nghttp2-client
  swarm 1 0
  truncate -s 1G "$base/large"
  at 1 import "$cache/programs/nginx.tar" web >/dev/null
  at 1 config create nginx - >/dev/null <<<"daemon off; pid /dev/shm/pid; events {} http { access_log off; keepalive_requests 1000000; send_timeout 1h;
    $(printf '%s_temp_path /dev/shm; ' client_body proxy fastcgi uwsgi scgi) server { listen 8000 http2; location / { return 200 x; }
    location /large { alias /large; } location /watch { alias /large; limit_rate 10; } } }"
  at 1 service create -q --name api --user 33 --config nginx --mount "type=bind,src=$base/large,dst=/large,ro" \
    --label=wsw.http.{route=api.example.com,port=8000,tls=off,protocol=h2c} --no-resolve-image web /usr/sbin/nginx -e stderr -c /nginx >/dev/null
  task=$(at 1 inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' "$(at 1 ps -q)"):8000
  echo "{http: {routers: {api: {rule: 'Host(\`api.example.com\`)', service: api}}, services: {api: {loadBalancer: {servers: [{url: 'h2c://$task'}]}}}}}" >"$base/traefik.yml"
  start_beside Traefik "$cache/traefik/bin/traefik" --entrypoints.web.address=:81 --providers.file.filename="$base/traefik.yml" --global.checknewversion=false
  for proxy in wsw:80 Traefik:81; do
    await 0.1 visit 1 "http://api.example.com:${proxy#*:}/"
    alone='' held=''
    for _ in $(seq "$runs"); do
      alone+="$(request_time "${proxy#*:}") " holders=()
      hold "${proxy#*:}"
      held+="$(request_time "${proxy#*:}") "
      kill "${holders[@]}"
      wait "${holders[@]}" || true
    done
    row "µs of a small request on a gRPC route of ${proxy%:*}, beside 100 slow clients : alone" "$(ratio_of "${held% }" "${alone% }")"
  done
  stop_peers
  at 1 swarm leave --force >/dev/null
  end_swarm
}

start_pebble() {
  "$root/scripts/setup"
  make_certificate pebble IP:127.0.0.1
  echo "{\"pebble\": {\"listenAddress\": \"127.0.0.1:14000\", \"managementListenAddress\": \"127.0.0.1:15000\", \"httpPort\": 80, \"tlsPort\": 443,
    \"certificate\": \"$base/pebble.pem\", \"privateKey\": \"$base/pebble.pem\"}}" >"$base/pebble.json"
  start_beside dns "$cache/pebble/usr/bin/pebble-challtestsrv" -defaultIPv4=10.78.0.3 -{defaultIPv6,doh,http01,https01,tlsalpn01}=
  start_beside pebble env -i PEBBLE_VA_NOSLEEP=1 "$cache/pebble/usr/bin/pebble" -config "$base/pebble.json" -dnsserver 127.0.0.1:8053
  await 0.1 inside 1 curl -fsk --noproxy '*' -o "$base/root.pem" https://127.0.0.1:15000/roots/0
  { printf 'acme-directory: https://127.0.0.1:14000/dir\nacme-ca: |\n' && openssl x509 -in "$base/pebble.pem" | sed 's/^/  /'; } | at 1 config create wsw-gateway - >/dev/null
}

# Returns when all nodes have a route for this host. Starts no process, which would take longer than the change.
await_route() {
  local n status
  for n in 1 2 3; do
    until exec 3<>"/dev/tcp/10.78.0.$n/80" && printf 'GET / HTTP/1.0\r\nHost: %s\r\n\r\n' "$1" >&3 && read -r _ status _ <&3 && [ "$status" = 200 ]; do :; done
  done
}

measure_routes() {
  local round n begin deploys=() changes=()
  swarm 1 2
  start_pebble
  at 1 service create -q --name web --mode global "$guests/hello_http.wasm" >/dev/null
  for round in $(seq "$runs"); do
    echo "{version: '3.8', services: {web: {image: '$(at 1 service inspect --format '{{.Spec.TaskTemplate.ContainerSpec.Image}}' web)',
      deploy: {replicas: 3, labels: {wsw.http.route: shop$round.example.com}}}}}" >"$base/stack.yml"
    begin=$(now)
    at 1 stack deploy -d --resolve-image never -c "$base/stack.yml" "shop$round" >/dev/null
    for n in 1 2 3; do await 0.02 visit $n --cacert "$base/root.pem" "https://shop$round.example.com/"; done
    deploys+=($(($(now) - begin)))
    [ "$round" = "$runs" ] || { at 1 stack rm "shop$round" >/dev/null && sleep 2; } # the gateways exit
  done
  row "\`stack deploy\` → valid HTTPS on three nodes" "$(spread "${deploys[@]}"); $(grep -c 'Added order' "$base/pebble.log") orders"
  for round in $(seq "$runs"); do
    sleep 1 # lets the machine become idle
    begin=$(now)
    at 1 service update -d --label-add=wsw.http.{route="r$round.example.com",tls=off} web >/dev/null
    inside 1 bash -c "$(declare -f await_route); await_route r$round.example.com"
    changes+=($(($(now) - begin)))
  done
  row "\`service update\` → the changed route is in effect on three nodes" "$(spread "${changes[@]}")"
  stop_peers
  end_swarm
}

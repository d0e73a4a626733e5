# shellcheck shell=bash disable=SC2154
# Throughput and connection rate through a published port to a local container, beside Docker's engine;
# `scripts/bench` sources this file after bench-docker.sh. Needs root.
# Each engine has a client in a network namespace of its own, behind a veth pair.

node_address=192.0.2.1
in_engine() { nsenter -t "$(pgrep -P "${engine_pid[$1]}")" -n -m -p "${@:2}"; } # ENGINE COMMAND…
from_client() { in_engine "$1" nsenter "--net=$engines/$1/client" "${@:2}"; }  # ENGINE COMMAND…

# Connects the client, and starts iperf3 and nginx with the libraries of this machine.
serve_ports() { # ENGINE
  local client=$engines/$1/client libraries=(-v /usr:/usr:ro -v /lib:/lib:ro -v /lib64:/lib64:ro)
  touch "$client"
  in_engine "$1" unshare "--net=$client" true
  in_engine "$1" ip link add lan type veth peer name eth0 netns "$client"
  in_engine "$1" sh -c "ip address add $node_address/30 dev lan && ip link set lan up"
  from_client "$1" sh -c 'ip address add 192.0.2.2/30 dev eth0 && ip link set eth0 up'
  on "$1" run -d -p 5201:5201 "${libraries[@]}" --tmpfs /tmp busybox iperf3 -s >/dev/null
  on "$1" run -d -p 8080:80 "${libraries[@]}" -u 1 --tmpfs /var/lib/nginx -v "$engines/nginx:/nginx:ro" \
    busybox /nginx/usr/sbin/nginx -e stderr -c /nginx/conf >/dev/null
  wait_until from_client "$1" curl -sf --noproxy '*' "http://$node_address:8080/"
}

port_throughput() { from_client "$1" iperf3 -c "$node_address" -t "$seconds" -f m | awk '/receiver/ { print $7 }'; }
port_connections() {
  from_client "$1" wrk -t 1 -c 16 -d "$seconds" -H 'Connection: close' "http://$node_address:8080/" | awk '/Requests.sec/ { print int($2) }'
}

measure_ports() {
  [ "$(id -u)" = 0 ] || { say "containers need root" && return 0; }
  have iperf3 || install_packages iperf3
  "$root/scripts/programs"
  start_engines --iptables=true || { say "Docker's engine and wsw do not both run here" && stop_engines && return 0; }
  mkdir "$engines/nginx"
  tar -C "$engines/nginx" -xf "$cache/programs/nginx.tar" usr/sbin/nginx
  echo 'daemon off; pid /var/lib/nginx/pid; events {} http { access_log off; server { listen 80; return 200 hello; } }' >"$engines/nginx/conf"
  serve_ports wsw
  serve_ports docker
  compare "iperf3 through a published port" Mbit/s "$runs" port_throughput
  compare "connections through a published port" /s "$runs" port_connections
  stop_engines
}

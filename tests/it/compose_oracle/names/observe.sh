# shellcheck shell=bash
# Names in DNS, networks and published ports.

external_network outer
up

# addresses NAME: a script that prints the IPv4 addresses of a name.
addresses() { echo "nslookup -type=a $1. | sed -n 's/^Address: //p'"; }

soon services 'name of a service' client 'get web'
soon services 'name with dots' client 'get with.dots'
soon services 'name with capitals' client 'get Upper_Case && get upper_case'
soon services 'name of 60 characters' client 'get a-name-of-sixty-characters-which-is-too-long-with-its-prefix'
soon services 'name of 77 characters' client 'get a-name-that-is-longer-than-the-sixty-three-characters.of-one-label-in-the-dns'
see services 'name with that of the network' client 'get web.app_default'
see services.container_name 'default name' client 'get app-hidden-1'
for service in own-name left right; do until_true has 1 $service --filter health=healthy; done
soon services.healthcheck.test 'binds and reaches its own name' client 'get own-name'
soon services.healthcheck.test 'two services check each other' client 'get left && get right'
see services.container_name name client 'get the-container'
see services.hostname 'name for others' client 'get the-hostname'
see services.links alias client 'get linked'
see services.networks.aliases names client 'get alias; get alias.with.dots; get in-back'
can services.networks.aliases 'known in another network' stranger 'get in-back'
soon services.networks 'common network' client 'get hidden'
can services.networks 'no common network' stranger 'get hidden'
see services.expose 'other ports are open too' client 'get web:80'
soon services.scale 'name of two replicas' client 'get pair'
soon services.deploy.endpoint_mode 'addresses with dnsrr' client "[ \$($(addresses direct) | wc -l) = 2 ] && echo 2"
see services.extra_hosts lines client 'grep "\.test" /etc/hosts | sort | xargs'
can services.extra_hosts host-gateway client 'grep -E "^[0-9.]+.the.host" /etc/hosts'
see services.dns_search domains stranger 'grep ^search /etc/resolv.conf'
see services.dns_opt options stranger 'grep ^options /etc/resolv.conf | xargs -n1 | grep -E "ndots|timeout|attempts" | sort | xargs'
see services.dns 'services are still found' stranger 'get web.'
inspected services.dns servers stranger '{{.HostConfig.Dns}}'

soon services.networks.ipv4_address 'reaches the service' client 'get 10.123.0.10'
can services.networks.ipv4_address 'is on an interface' addressed 'ip -4 address | grep -F " 10.123.0.10/"'
see networks.ipam.config 'subnet and ip_range' client 'ip -4 address | awk -F"[ ./]+" "/ 10.123.0./ {print (\$6 >= 128), \$7}"'
listed networks.ipam.config.gateway address network app_fixed '{{range .IPAM.Config}}{{.Gateway}}{{end}}'
listed networks.ipam.driver default network app_fixed '{{.IPAM.Driver}}'
listed networks.attachable true network app_fixed '{{.Attachable}}'
listed networks.labels value network app_fixed '{{index .Labels "a.label"}}'
listed networks.name 'has no prefix' network own-network-name '{{.Name}}'
see networks.driver bridge client 'get addressed.app_fixed'
see networks.enable_ipv4 true client 'ip -4 address | grep -c " 10.123.0."'
see networks.driver_opts MTU client 'cat /sys/class/net/$(ip -o -4 address | awk "/ 10.123.0./ {print \$2}")/mtu'
see networks.external 'common network' client 'get addressed.outer'
can networks.internal 'default route' hidden 'ip route | grep ^default'
can networks.internal 'default route of another network' stranger 'ip route | grep ^default'

soon services.ports 'published and target' on-host 'get 127.0.0.1:8080 && get 127.0.0.2:8080'
soon services.ports.host_ip 'that address' on-host 'get 127.0.0.1:8081'
can services.ports.host_ip 'another address' on-host 'get 127.0.0.2:8081'
soon services.ports.published range on-host 'get 127.0.0.1:8090'
soon services.ports 'name and app_protocol' on-host 'get 127.0.0.1:8082'
soon services.ports.mode host on-host 'get 127.0.0.1:8083'
can services.ports.protocol 'TCP on a port for UDP' on-host 'get 127.0.0.1:8053'
can services.network_mode 'host knows the names of services' on-host 'grep 127.0.0.11 /etc/resolv.conf'

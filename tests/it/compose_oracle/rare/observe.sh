# shellcheck shell=bash
# Keys that few projects have. Two of them exist only in cgroup v1.

external_network outer
docker run --detach --name outside --network outer box serve outside >/dev/null
up

inspected services.annotations value tuned '{{index .HostConfig.Annotations "a.note"}}'
can services.mem_swappiness 'is set' tuned 'grep -x 7 /sys/fs/cgroup/memory/memory.swappiness'
see services.oom_kill_disable value tuned 'head -n1 /sys/fs/cgroup/memory/memory.oom_control'
can services.mac_address 'is on an interface' tuned 'ip link | grep 02:00:00:00:00:07'
can services.networks.mac_address 'is on an interface' attached 'ip link | grep 02:00:00:00:00:08'
can services.networks.interface_name exists attached 'ip link show own0'
can services.networks.link_local_ips 'is on an interface' attached 'ip address | grep 169.254.7.7'
can services.networks.ipv6_address 'is on an interface' attached 'ip address | grep fd00:7::7/'
can services.networks.driver_opts 'sets a sysctl' attached 'grep 1 /proc/sys/net/ipv4/conf/*/log_martians'
see services.networks.priority 'both networks are joined' attached 'ip -4 address | grep -c " 10.12[45].0."'
can networks.enable_ipv6 'gives an address' attached 'ip address | grep fd00:7::'
can networks.ipam.config.aux_addresses 'is given out' attached 'ip address | grep -F " 10.124.0.2/"'
soon services.external_links 'name of the container' linked 'get outside'
can services.external_links alias linked 'get other-name'
can services.network_mode 'bridge has a default route' bridged 'ip route | grep ^default'

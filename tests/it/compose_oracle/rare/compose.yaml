x-box: &box
  image: box
  deploy: &fast {update_config: &quick {monitor: 100ms}}

services:
  tuned:
    <<: *box
    annotations: {a.note: one}
    mem_limit: 64m
    mem_swappiness: 7
    oom_kill_disable: true
    mac_address: "02:00:00:00:00:07"
  attached:
    <<: *box
    networks:
      first:
        interface_name: own0
        mac_address: "02:00:00:00:00:08"
        link_local_ips: [169.254.7.7]
        ipv6_address: "fd00:7::7"
        driver_opts: {com.docker.network.endpoint.sysctls: net.ipv4.conf.IFNAME.log_martians=1}
        priority: 10
      second:
  linked:
    <<: *box
    networks: [outer]
    external_links: ["outside:other-name"]
  bridged: {<<: *box, network_mode: bridge}

networks:
  first:
    enable_ipv6: true
    ipam:
      config:
        - {subnet: 10.124.0.0/24, aux_addresses: {reserved: 10.124.0.2}}
        - {subnet: "fd00:7::/64"}
  second: {ipam: {config: [{subnet: 10.125.0.0/24}]}}
  outer: {external: true}

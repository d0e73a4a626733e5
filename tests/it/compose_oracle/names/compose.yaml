x-box: &box
  image: box
  deploy: &fast {update_config: &quick {monitor: 100ms}}

x-checks: &checks {interval: 200ms, timeout: 4s, retries: 300}

services:
  client:
    <<: *box
    networks: [default, back, fixed, outer, renamed]
    links: ["web:linked"]
    extra_hosts: ["extra.test=192.0.2.7", "six.test=2001:db8::7", "the.host:host-gateway"]
  stranger:
    <<: *box
    dns: [192.0.2.53]
    dns_search: [one.test, two.test]
    dns_opt: ["ndots:2", "timeout:1", "attempts:1"]
  web:
    <<: *box
    command: serve web
    container_name: the-container
    hostname: the-hostname
    expose: ["81"]
    networks:
      default: {aliases: [alias, alias.with.dots, shared]}
      back: {aliases: [in-back]}
    ports:
      - "8080:80"
      - "127.0.0.1:8081:80"
      - "8090-8091:80"
      - {name: page, target: 80, published: "8082", protocol: tcp, app_protocol: http}
  own-name:
    <<: *box
    command:
      - sh
      - -c
      - |
        own=$$(ping -c1 -W1 own-name | sed -n '1s/.*(\(.*\)).*/\1/p')
        exec httpd -f -p "$${own:?}:80" -h /www
    healthcheck: {<<: *checks, test: get own-name}
  left: {<<: *box, healthcheck: {<<: *checks, test: get right}}
  right: {<<: *box, healthcheck: {<<: *checks, test: get left}}
  with.dots: {<<: *box, command: serve dots}
  Upper_Case: {<<: *box, command: serve upper}
  a-name-of-sixty-characters-which-is-too-long-with-its-prefix: {<<: *box, command: serve sixty}
  a-name-that-is-longer-than-the-sixty-three-characters.of-one-label-in-the-dns: {<<: *box, command: serve long}
  pair:
    <<: *box
    scale: 2
  direct:
    <<: *box
    deploy: {<<: *fast, replicas: 2, endpoint_mode: dnsrr}
  hidden:
    <<: *box
    command: serve hidden
    networks: [back]
  addressed:
    <<: *box
    command: serve addressed
    networks:
      fixed: {ipv4_address: 10.123.0.10}
      outer:
      renamed:
  datagrams:
    <<: *box
    ports: ["8053:80/udp"]
  per-node:
    <<: *box
    command: serve per-node
    deploy: {<<: *fast, mode: global}
    ports: [{target: 80, published: "8083", mode: host}]
  on-host:
    <<: *box
    command: sleep 1000
    network_mode: host

networks:
  back: {internal: true}
  fixed:
    driver: bridge
    driver_opts: {com.docker.network.driver.mtu: "1300"}
    attachable: true
    enable_ipv4: true
    labels: {a.label: one}
    ipam:
      driver: default
      config: [{subnet: 10.123.0.0/24, ip_range: 10.123.0.128/25, gateway: 10.123.0.254}]
  outer: {external: true}
  renamed: {name: own-network-name}

# Short and long forms of the keys of services.
version: "3"
services:
  web:
    image: web
    annotations: [a=b]
    attach: false
    build:
      context: web
      args: [UNSET, B=1, FROM_SHELL]
      secrets: [key]
      platforms: [linux/amd64]
      shm_size: 1m
      tags: [other]
      labels: {a: 1}
      extra_hosts: ["a:192.0.2.1"]
      no_cache: "true"
    cap_add: [NET_ADMIN]
    command: echo "a b" 'c\d' e\ f "" $$X $1 $ a$ \#g h#i && more
    entrypoint: ""
    configs: [page, {source: page, target: /a, mode: 0440, uid: "1"}]
    secrets: [key, {source: key, target: b, mode: "0400", x-env: A}]
    cpus: "1.5"
    cpu_shares: 3
    depends_on:
      db: {condition: service_healthy}
      debug: {condition: service_started, required: false, restart: true}
    links: ["cache:memory"]
    devices: [/dev/a, "/dev/a:/dev/b:r", vendor.com/gpu=all]
    gpus: all
    dns: 192.0.2.53
    dns_opt: [use-vc]
    dns_search: example.com
    environment: {B: true, C: 1.50, UNSET: , FROM_SHELL: , E: 0x10, F: 010, EMPTY: "", I: 1e3}
    expose: [80, 81/udp]
    extra_hosts: {h: "[::1]", g: [192.0.2.1, 192.0.2.2]}
    group_add: [1, staff]
    healthcheck: {test: a b, interval: 90s, retries: "3", disable: false}
    hostname: web
    init: false
    labels: [a, b=1]
    logging: {driver: local, options: {max-file: 1}}
    mem_limit: 1g
    mem_reservation: 5000000
    memswap_limit: -1
    networks: {back: {aliases: [q], ipv4_address: 10.1.1.4, priority: 1}, default: }
    pids_limit: 4
    ports: [80, "1:2", "127.0.0.1:3-4:5-6/udp", "7-8:9", "[::1]::10", {target: "11", published: 12, name: w}]
    privileged: "false"
    restart: no
    scale: 2
    security_opt: ["no-new-privileges:true"]
    shm_size: 1gb
    stop_grace_period: 61s
    sysctls: [a=1]
    tmpfs: /a:size=1m
    ulimits: {nproc: 1, nofile: {soft: "1", hard: 2}}
    user: "1"
    volumes:
      - data:/data:nocopy
      - ./site:/site:ro,z
      - /anonymous
      - ~/notes:/notes/
      - /a:/b:rshared
      - {type: bind, source: ./site, target: /long}
      - {type: tmpfs, target: /memory, tmpfs: {size: 1m, mode: 0755}}
      - {type: volume, source: shared, target: /shared, volume: {subpath: a}}
  db:
    image: db
    network_mode: host
    deploy:
      replicas: 0
      labels: [a=1]
      placement: {constraints: [node.role==manager], preferences: [{spread: node.labels.zone}]}
      resources:
        limits: {cpus: 0.5, memory: 1M}
        reservations: {cpus: "1", devices: [{capabilities: [gpu], count: all}]}
      restart_policy: {delay: 1s}
      update_config: {parallelism: 0, order: start-first, max_failure_ratio: 0.5}
  debug: {image: debug, profiles: [debug]}
  cache: {command: , build: {dockerfile_inline: FROM a}, network_mode: "service:db"}
networks:
  back: {ipam: {config: [{subnet: 10.1.1.0/24}]}, driver_opts: {a: 1}}
  unused: {}
volumes: {data: , shared: {external: true}, unused: }
secrets: {key: {file: key}}
configs: {page: {content: "of $HOME"}}

# Web shop of real programs, for tests/it/long/overlay_stack.rs.
#
#   proxy (nginx) ─┬─ web (nginx), the service that is updated
#                  ├─ orders (httpd) ── db (postgres)
#                  └─ lab (WebAssembly) ── any of them
#   replica (redis) ── cache (redis)
version: "3.12"
services:
  proxy:
    image: shop/nginx:latest
    ports: ["8080:80"]
    configs: [{source: proxy, target: /etc/nginx/nginx.conf}]
    deploy: {mode: global, restart_policy: {delay: 0s}}
  web:
    image: shop/nginx:latest
    command: ["sh", "-c", "echo round $$ROUND > /www/index.html; exec nginx -g 'daemon off;'"]
    environment: {ROUND: "0"}
    configs: [{source: web, target: /etc/nginx/nginx.conf}]
    # Without a check a new task would get requests before nginx listens.
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1/"]
      interval: 1m
      start_period: 1m
      start_interval: 100ms
    deploy:
      replicas: 2
      update_config: {parallelism: 0, order: start-first, monitor: 100ms}
  cache:
    image: shop/redis:latest
    command: ["redis-server", "--protected-mode", "no", "--save", "", "--repl-diskless-sync-delay", "0"]
    stop_grace_period: 2s
    deploy: {update_config: {monitor: 100ms}}
  replica:
    image: shop/redis:latest
    command: ["redis-server", "--save", "", "--replicaof", "tasks.cache", "6379"]
    deploy: {replicas: 2}
  db:
    image: shop/postgres:latest
    command:
      - sh
      - -c
      - |
        PATH=$$(echo /usr/lib/postgresql/*/bin):$$PATH
        initdb -D /tmp/data --auth=trust --no-locale --no-sync
        echo 'host all all all trust' >> /tmp/data/pg_hba.conf
        exec postgres -D /tmp/data -k /tmp -h '*'
    deploy: {placement: {constraints: [node.role == manager]}}
  orders:
    image: shop/postgres:latest
    command:
      - sh
      - -c
      - |
        export PATH=$$(echo /usr/lib/postgresql/*/bin):$$PATH
        busybox mkdir -p /tmp/www/cgi-bin
        printf '#!/bin/sh\necho; psql -h db postgres -At -c "select sum(n) from generate_series(1, 100) n"\n' > /tmp/www/cgi-bin/sum
        busybox chmod 755 /tmp/www/cgi-bin/sum
        exec httpd -f -p 8000 -h /tmp/www
    deploy: {placement: {constraints: [node.role == worker]}}
  lab:
    image: lab:latest
configs:
  proxy: {file: proxy.conf}
  web: {file: web.conf}

x-box: &box
  image: box
  deploy: &fast {update_config: &quick {monitor: 100ms}}

services:
  same: *box
  on-host: {<<: *box, command: sleep 1000, network_mode: host}
  changed:
    <<: *box
    environment: {VALUE: second}
    volumes: ["named:/named", "/anonymous", "./data:/data"]
  dependent:
    <<: *box
    depends_on: {changed: {condition: service_started, restart: true}}
  new-name: {<<: *box, command: serve renamed, container_name: fixed-name, ports: ["8080:80"], volumes: ["passed:/passed"]}
  one: {<<: *box, command: serve one, ports: ["8083:80"]}
  other: {<<: *box, command: serve other, ports: ["8084:80"]}
  heir: {<<: *box, command: serve heir, ports: ["8081:80"], depends_on: [one]}
  moved: {<<: *box, command: serve moved}
  readdressed: {<<: *box, networks: [subnet]}
  scaled: {<<: *box, scale: 1}
  mode: {<<: *box, deploy: {<<: *fast, mode: global, placement: {constraints: [node.role==manager]}}}
  seed: {image: box, restart: "no", command: sh -c 'echo run >>/named/seed', volumes: ["named:/named"]}
  payloads:
    <<: *box
    secrets: [password]
    configs: [settings]
    environment: {ROUND: "2"}
  reader: {<<: *box, volumes: ["./site:/site:ro"]}

networks:
  subnet: {ipam: {config: [{subnet: 10.127.0.0/24}]}}
volumes: {named: , passed: }
secrets: {password: {environment: PASSWORD}}
configs: {settings: {content: second}}

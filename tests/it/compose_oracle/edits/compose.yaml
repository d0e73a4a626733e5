x-box: &box
  image: box
  deploy: &fast {update_config: &quick {monitor: 100ms}}

services:
  same: *box
  on-host: {<<: *box, command: sleep 1000, network_mode: host}
  changed:
    <<: *box
    environment: {GONE: "1", VALUE: first}
    volumes: ["named:/named", "/anonymous", "./data:/data"]
  dependent:
    <<: *box
    depends_on: {changed: {condition: service_started, restart: true}}
  removed: {<<: *box, volumes: ["left:/left"]}
  old-name: {<<: *box, command: serve renamed, container_name: fixed-name, ports: ["8080:80"], volumes: ["passed:/passed"]}
  one: {<<: *box, command: serve one, ports: ["8081:80"]}
  other: {<<: *box, command: serve other, ports: ["8082:80"]}
  moved: {<<: *box, command: serve moved, networks: [first]}
  readdressed: {<<: *box, networks: [subnet]}
  scaled: {<<: *box, scale: 3}
  mode: *box
  seed: {image: box, restart: "no", command: sh -c 'echo run >>/named/seed', volumes: ["named:/named"]}
  payloads:
    <<: *box
    secrets: [password]
    configs: [settings]
    environment: {ROUND: "1"}
  reader: {<<: *box, volumes: ["./site:/site:ro"]}

networks:
  first:
  subnet: {ipam: {config: [{subnet: 10.126.0.0/24}]}}
volumes: {named: , left: , passed: }
secrets: {password: {environment: PASSWORD}}
configs: {settings: {content: first}}

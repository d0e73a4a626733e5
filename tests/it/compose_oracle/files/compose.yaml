x-box: &box
  image: box
  deploy: &fast {update_config: &quick {monitor: 100ms}}

services:
  writer:
    <<: *box
    volumes:
      - ./data:/data
      - ./data/inner:/inner
      - ./data/fixed:/data/fixed:ro
      - ./single.txt:/etc/single.txt
      - ./missing:/missing
      - {type: bind, source: ./made, target: /made, bind: {create_host_path: true}}
      - {type: bind, source: ./other, target: /other, consistency: cached, bind: {propagation: rprivate, selinux: z}}
      - named:/seeded
      - /anonymous
  sharer:
    <<: *box
    user: "33:34"
    command: sleep 1000
    volumes:
      - ./data:/data
      - ./single.txt:/single.txt:ro
      - {type: volume, source: named, target: /named, read_only: true}
  reader:
    <<: *box
    volumes:
      - ./site:/site:ro
      - ./private.key:/private.key:ro
      - ./script:/script:ro
      - ./empty:/empty:ro
      - ./absent:/absent:ro
      - ./site/page:/www/index.html:ro
      - {type: image, source: box, target: /image, image: {subpath: seeded}}
  volumes:
    <<: *box
    depends_on: [writer]
    volumes:
      - {type: volume, source: bare, target: /seeded, volume: {nocopy: true}}
      - renamed:/renamed
      - outer:/outer
      - memory:/memory
  part:
    <<: *box
    depends_on: {divider: {condition: service_completed_successfully}}
    volumes: [{type: volume, source: divided, target: /part, volume: {subpath: a/b}}]
  divider:
    image: box
    command: sh -c 'mkdir -p /whole/a/b && echo part >/whole/a/b/file'
    volumes: ["divided:/whole"]
  memory:
    <<: *box
    tmpfs:
      - /plain
      - /owned:uid=33,gid=34,mode=750,size=1m
      - /programs:exec
      - /seeded
    volumes: [{type: tmpfs, target: /long, tmpfs: {size: 2m, mode: 0o700}}]
  payloads:
    <<: *box
    secrets:
      - of_file
      - of_variable
      - renamed
      - {source: of_variable, target: /etc/placed, uid: "33", gid: "34", mode: 0o400}
      - {source: of_file, target: other-name}
    configs:
      - of_file
      - of_variable
      - renamed
      - {source: inline, target: /etc/deep/inline, uid: "33", gid: "34", mode: 0o640}

volumes:
  named: {labels: {a.label: one}}
  bare:
  divided:
  renamed: {name: own-volume-name}
  outer: {external: true}
  memory: {driver: local, driver_opts: {type: tmpfs, device: tmpfs, o: "size=3m,uid=33"}}

secrets:
  of_file: {file: secret.txt}
  of_variable: {environment: PASSWORD}
  renamed: {environment: PASSWORD, name: own-secret-name, labels: {a.label: one}}

configs:
  of_file: {file: config.txt}
  of_variable: {environment: SETTING}
  inline: {content: "setting is ${SETTING}\n"}
  renamed: {content: renamed, name: own-config-name, labels: {a.label: one}}

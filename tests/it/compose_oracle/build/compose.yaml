x-box: &box
  image: box
  deploy: &fast {update_config: &quick {monitor: 100ms}}

services:
  short: {deploy: *fast, build: app}
  full:
    deploy: *fast
    image: own-image-name
    pull_policy: build
    build:
      context: app
      dockerfile: other.dockerfile
      target: wanted
      args: {GIVEN: given, OF_SHELL: , UNSET: }
      additional_contexts: {directory: extra, picture: "docker-image://box", sibling: "service:short"}
      labels: {a.label: one}
      tags: ["second-name:tag"]
      extra_hosts: ["extra.test=192.0.2.7"]
      shm_size: 8m
      ulimits: {nofile: {soft: 1000, hard: 2000}}
      secrets: [of_file, {source: of_variable, target: renamed, uid: "33", gid: "34", mode: 0o440}]
  inline:
    deploy: *fast
    build:
      network: none
      no_cache: true
      pull: false
      dockerfile_inline: |
        FROM box
        RUN ip -o -4 address | awk '{print $$2}' >/interfaces; cat /proc/sys/kernel/random/uuid >/run-of-build
  user:
    deploy: *fast
    image: own-image-name
    pull_policy: never
    depends_on: [full]

secrets:
  of_file: {file: extra/file}
  of_variable: {environment: PASSWORD}

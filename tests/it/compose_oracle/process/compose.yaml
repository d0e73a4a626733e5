x-box: &box
  image: box
  deploy: &fast {update_config: &quick {monitor: 100ms}}

name: named
version: "3.8"
include:
  - path: parts/included.yaml
    env_file: parts/included.env
    project_directory: parts/inner

services:
  plain:
    <<: *box
    pull_policy: never
  set:
    <<: *box
    hostname: chosen
    domainname: example.test
    user: web
    group_add: [extra, "70"]
    working_dir: /made/for/it
    command: [sleep, "1000"]
    read_only: true
    runtime: runc
    platform: linux
    labels: {a.label: one, empty: ""}
    label_file: labels.txt
    logging: {driver: json-file, options: {max-size: 1m}}
    env_file:
      - first.env
      - {path: raw.env, format: raw}
      - {path: missing.env, required: false}
    environment:
      BOTH: environment
      EMPTY: ""
      NUMBER: 1.50
      OF_SHELL:
      OF_DOTENV: ${DOTENV}
      DEFAULT: ${UNSET:-fallback}
      DOLLAR: $$HOME
      BRACES: "{{.Name}} {{"
      LINES: "one\ntwo"
      dotted.name: kept
  unset:
    <<: *box
    user: "1234:5678"
    command: sleep 1000
    environment: [OF_IMAGE, NOWHERE]
  terminal:
    <<: *box
    tty: true
    stdin_open: true
    command: sh
  input:
    <<: *box
    stdin_open: true
    command: cat
  preset: {<<: *box, image: preset}
  arguments: {<<: *box, image: preset, command: "'two words' \"$$HOME\" a\\ b"}
  no-arguments: {<<: *box, image: preset, command: []}
  other-entrypoint: {<<: *box, image: preset, entrypoint: [sh, -c, 'echo "other $$# $$0"; exec sleep 1000']}
  no-entrypoint: {<<: *box, image: preset, entrypoint: [], command: [sh, -c, echo alone; exec sleep 1000]}
  blank-entrypoint: {<<: *box, image: preset, entrypoint: "", command: [sh, -c, echo alone; exec sleep 1000]}
  extended:
    extends: {file: base/common.yaml, service: common}
    deploy: *fast
    environment: {OVERRIDDEN: child}
  chosen: {<<: *box, profiles: [wanted]}
  left-out: {<<: *box, profiles: [other]}

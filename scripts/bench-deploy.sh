#!/usr/bin/env bash
# Figures of `wsw deploy`; `scripts/bench` sources this file.
# shellcheck shell=bash disable=SC2154

# Deploys a project of five services, one of which is built from 2,000 files of 10 kB.
measure_deploy() {
  local project round begin output unchanged=() beyond=() sent=()
  swarm 1 2
  project=$base/project
  mkdir -p "$project/source"
  head -c 15000000 /dev/urandom | base64 | split -b 10000 -a 4 - "$project/source/"
  cp "$guests/hello_http.wasm" "$project/app.wasm"
  printf '%s\n' 'FROM scratch' 'COPY app.wasm /' 'COPY source /source' 'ENTRYPOINT ["/app.wasm"]' >"$project/Dockerfile"
  {
    echo 'services:'
    echo '  web: {build: ., platform: wasi/wasm, deploy: {update_config: {monitor: 1ms}}}'
    printf '  s%s: {build: {context: ., dockerfile_inline: "FROM scratch\\nCOPY app.wasm /\\nENTRYPOINT [\\"/app.wasm\\"]"}, platform: wasi/wasm}\n' 1 2 3 4
  } >"$project/compose.yaml"
  at 1 deploy -y -f "$project/compose.yaml" >/dev/null
  for round in $(seq "$runs"); do
    begin=$(now)
    output=$(at 1 deploy -y -f "$project/compose.yaml")
    [[ $output == *'Nothing to change'* ]] || die "an unchanged project was deployed: $output"
    unchanged+=($(($(now) - begin)))
    sed -i "20i line $round" "$project/source/aaba"
    begin=$(now)
    output=$(at 1 deploy -y -f "$project/compose.yaml")
    beyond+=($(($(now) - begin - $(awk '/^web: built/ { printf "%d", $4 * 1e9 }' <<<"$output"))))
    sent+=("$(awk '/^web: built/ { print $6 }' <<<"$output")")
  done
  row "\`deploy\` of an unchanged project" "$(spread "${unchanged[@]}")"
  row "one changed line: time beyond the build, until the release is complete" "$(spread "${beyond[@]}")"
  row "the same: sent for its image" "$(printf '%s\n' "${sent[@]}" | sort -h | tail -1) at most"
  end_swarm
}

# The group `interpreters` of `scripts/bench`: the time from a JavaScript or Python component's file until it answers.
# shellcheck shell=bash disable=SC2154,SC2034

answers() { [[ $(inside 1 curl -fs --noproxy '*' http://10.78.0.1:8040/) == "$1 from"* ]]; } # WORD
until_it_answers() { "${@:2}" && await answers "$1"; }                                      # WORD COMMAND…
is_optimized() { ! compgen -G "$base/1/d/images/compiled/*-baseline-*"; }

# Prints the milliseconds for the first component on a new node, and for the same with a changed line.
start_times() ( # SIDE LANGUAGE
  local file=$root/guest-examples/target/foreign/$2 first changed
  trap 'set +e; stop_nodes; rm -rf --one-file-system "$base/1" "$execs/1"' EXIT
  builds=("${1/wasmtime/wsw}")
  start_swarms 1
  if [ "$1" = wasmtime ]; then
    # Its cache is for whole files, so each version takes as long as the first.
    timed until_it_answers hello start_peer wasmtime "/run/netns/$switch-1" \
      "$wasmtime" serve -Ccache=n -Scli --addr 10.78.0.1:8040 "$file.wasm" >"$base/time"
    first=$(<"$base/time") changed=$first
  else
    first=$(timed until_it_answers hello at 1 service create -d --name web -p 8040:80 "$file.wasm")
    await is_optimized
    changed=$(timed until_it_answers changed at 1 service update -d --image "$file-changed.wasm" web)
  fi
  echo "$first $changed"
)

measure_interpreters() {
  local language wasmtime
  "$root/scripts/guests-foreign" javascript python
  find_wasmtime
  beside wasmtime
  for language in JavaScript Python; do
    alternately start_times "${language,,}"
    record "a node's first $language component, until it answers" ms 1
    record "a changed line of $language, until the service answers with it" ms 2
  done
}

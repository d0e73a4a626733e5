# The group `releases` of `scripts/bench`: the downtime of a database in an update, and the client's cost for a large
# project. The peer `present` is the same build with the new image on the node already. The service `pool` keeps an idle
# connection to the database, as applications do.
# shellcheck shell=bash disable=SC2154,SC2034

# Prints the time of each login that PostgreSQL accepts on this machine's port 5432, until a file exists.
logins() { # ADDRESS FILE
  local answer pause
  exec {pause}<> <(:)
  trap '' PIPE
  until [ -e "$2" ]; do
    answer=''
    { printf '\0\0\0\27\0\3\0\0user\0postgres\0\0' >&3 && read -r -n 1 -t 60 answer <&3; } 2>/dev/null 3<>"/dev/tcp/$1/5432"
    [ "$answer" != R ] || echo "${EPOCHREALTIME/[.,]/}"
    read -r -t 0.005 -u "$pause"
  done
}
has_login_after() { [ "$(tail -n 1 "$base/logins")" -gt "$1" ]; } # TIME

# downtime NETWORK_NAMESPACE ADDRESS COMMAND…: prints the longest time without a login, in milliseconds.
downtime() (
  rm -f "$base/done" && echo 0 >"$base/logins"
  trap 'touch "$base/done"; wait' EXIT
  nsenter --net="$1" bash -c "$(declare -f logins); logins \"\$@\"" - "$2" "$base/done" >>"$base/logins" &
  await has_login_after 0
  "${@:3}" >"$base/update.log" 2>&1 || die "the update has failed: $(tail -n 3 "$base/update.log")"
  await has_login_after "$(now)"
  awk 'NR > 2 && $1 - last > most { most = $1 - last } { last = $1 } END { print most / 1000 }' "$base/logins"
)

# Writes the context of an image of PostgreSQL. Each version has a new file of this size.
postgres_context() { # BYTES
  mkdir -p "$base/db"
  head -c "$1" /dev/urandom >"$base/db/payload"
  [ ! -e "$base/db/Dockerfile" ] || return 0
  local programs
  programs=/$(tar -tf "$cache/programs/postgres.tar" | sed -n 's|/initdb$||p')
  cp "$cache/programs/postgres.tar" "$base/db/"
  cat >"$base/db/start" <<END
[ -e /data/PG_VERSION ] || { $programs/initdb -D /data && echo 'host all all all trust' >>/data/pg_hba.conf; }
exec $programs/postgres -D /data -h '*' -k ''
END
  cat >"$base/db/Dockerfile" <<'END'
FROM busybox
ADD postgres.tar /
RUN busybox mkdir -p /data && busybox chown 999 /data && echo postgres:x:999:999::/data:/bin/sh >>/etc/passwd
COPY start payload /
USER postgres
STOPSIGNAL SIGINT
CMD ["sh", "/start"]
END
}

deploy_database() { # ENGINE
  if [ "$1" = Docker ]; then
    on "$1" compose -f "$base/db.yaml" up -d
  else
    "$work/$1/wsw" -H "unix://$base/$1/s" deploy --yes -f "$base/db.yaml"
  fi
}
next_database() { # ENGINE
  local image
  image=db:$(now)
  postgres_context 1K
  on "$1" build -q -t "$image" "$base/db" >/dev/null
  cat >"$base/db.yaml" <<END
name: shop
services:
  db: {image: '$image', pull_policy: never, ports: ['5432:5432'], volumes: ['rows:/data']}
  pool:
    image: busybox
    pull_policy: never
    command:
      - sh
      - -c
      - until busybox nc db 5432 -e sh -c 'printf "\0\0\0\27\0\3\0\0user\0postgres\0\0"; busybox cat >/dev/null; exit 1'; do busybox usleep 200000; done
volumes: {rows: {}}
END
}
deployment_downtime() { # ENGINE
  next_database "$1"
  downtime "/proc/$(first_process "$1")/ns/net" 127.0.0.1 deploy_database "$1"
}

# Prints the downtime of an update to an image that has 4 MB more than the worker has.
thin_link_downtime() { # SIDE
  local manager=${manager_of[${1/present/wsw}]} image
  local worker=$((manager + 1))
  image=db:$(now)
  postgres_context 4MB
  at "$manager" build -q -t "$image" "$base/db" >/dev/null
  [ "$1" != present ] || at "$manager" save "$image" | at "$worker" load >/dev/null
  downtime "/run/netns/$switch-$worker" "10.78.0.$worker" at "$manager" service update -q --image "$image" db
}

# Prints the milliseconds of CPU time in which the client plans a project.
planning_cost() { # SIDE
  local count=1000 TIMEFORMAT='%3U %3S' number
  [ "$1" != tenth ] || count=100
  for number in $(seq $count); do
    echo "  s$number: {image: busybox, pull_policy: never, environment: [N=$number], depends_on: [s1]}"
  done | sed -e '1i name: large\nservices:' -e '1s/, depends_on: .s1.//' >"$base/large.yaml"
  { time at "${manager_of[${1/tenth/wsw}]}" deploy --dry-run -f "$base/large.yaml" >"$base/plan" 2>&1; } 2>"$base/time"
  grep -q "s$count" "$base/plan" || die "no plan: $(tail -n 3 "$base/plan")"
  awk '{ print ($1 + $2) * 1000 }' "$base/time"
}

measure_releases() {
  local side manager
  "$root/scripts/programs"
  start_engines
  for side in "${builds[@]}"; do on "$side" swarm init --advertise-addr 127.0.0.1 >/dev/null; done
  for side in "${sides[@]}"; do next_database "$side" && deploy_database "$side" >/dev/null 2>&1; done
  compare 'downtime of PostgreSQL in `wsw deploy` or `docker compose up`' ms deployment_downtime

  start_swarms 2 present
  import_everywhere "$work/busybox.tar" busybox
  for side in "${builds[@]}"; do
    manager=${manager_of[$side]}
    at "$manager" build -q -t db:first "$base/db"
    at "$manager" service create -q --name db --constraint node.role==worker -p 5432:5432 --mount source=rows,target=/data db:first
    tc -n "$switch" qdisc add dev "h$((manager + 1))" root tbf rate 4mbit burst 32k latency 50ms
  done >/dev/null
  compare 'downtime of PostgreSQL in an update at 4 Mbit/s' ms thin_link_downtime

  beside tenth
  compare 'CPU time of the client to plan 1000 services' ms planning_cost
}

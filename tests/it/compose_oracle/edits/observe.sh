# shellcheck shell=bash
# What is left after a second deployment of an edited project.

mkdir data site
echo first | tee data/local >site/page
PASSWORD=first up

until_true afresh inside changed 'test -e /named/seed'
inside changed 'for place in named anonymous data tmp; do echo $place >/$place/file; done' >&2
inside old-name 'echo passed >/passed/file'
inside same 'touch /tmp/mark'
started='cut -d" " -f22 /proc/1/stat'
before=$(inside dependent "$started")
mv edited.yaml compose.yaml
echo second | tee data/local >site/page
PASSWORD=second up

can services 'an unchanged service keeps its container' same 'test -e /tmp/mark'
see services.environment edited changed 'echo "$VALUE <$GONE>"'
see services.volumes 'files that the old container wrote' changed 'cat /named/file /anonymous/file /data/file /tmp/file 2>/dev/null'
see services.volumes 'local edit in a writable directory' changed 'cat /data/local'
see services.volumes.read_only 'local edit' reader 'cat /site/page'
can services.depends_on.restart 'restarts with the other service' dependent "[ \$($started) != $before ]"
until_true has 0 removed
say services 'containers of a removed service' "$(count removed)"
listed volumes 'a removed volume is kept' volume app_left '{{.Name}}'
see volumes 'passes to a renamed service' new-name 'cat /passed/file'
soon services.container_name 'passes to a renamed service' same 'get fixed-name'
soon services.ports 'passes to a renamed service' on-host 'get 127.0.0.1:8080'
soon services.ports 'edited, and passed to a new service' on-host 'get 127.0.0.1:8083 && get 127.0.0.1:8084 && get 127.0.0.1:8081'
can services.ports 'a removed port answers' on-host 'get 127.0.0.1:8082'
soon services.networks edited same 'get moved'
see networks.ipam.config.subnet edited readdressed 'ip -4 address | grep -o " 10.12[67].0" | uniq'
until_true has 1 scaled
say services.scale edited "$(count scaled)"
say services.deploy 'mode global, with placement and constraints' "$(count mode)"
until_true has 0 seed
see services.restart 'runs of an unchanged service that has ended' changed 'wc -l </named/seed'
see secrets.environment edited payloads 'cat /run/secrets/password'
see configs.content edited payloads 'cat /settings'

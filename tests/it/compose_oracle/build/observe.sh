# shellcheck shell=bash
# Images that the project builds.

echo first >app/kept
echo ignored >app/ignored
printf 'ignored\n*ockerfile\n.dockerignore\n' >app/.dockerignore
chown 33:34 app/kept
chmod 640 app/kept
export OF_SHELL=shell PASSWORD=hidden
up

see services.build.context files short 'ls -A /context; stat -c "%u:%g %a" /context/kept'
listed services.build 'name of the image' image app-short '{{.RepoTags}}'
see services.build.args values full 'cat /arguments'
can services.build 'dockerfile and target, has the last stage' full 'test -e /last-stage'
see services.build.additional_contexts 'directory, image and service' full 'cat /from/directory /from/image /from/service'
inspected services.build.labels value full '{{index .Config.Labels "a.label"}}'
listed services.build.tags label image second-name:tag '{{index .Config.Labels "a.label"}}'
see services.build.extra_hosts line full 'cat /hosts'
see services.build.shm_size KiB full 'cat /shm'
see services.build.ulimits 'soft and hard' full 'cat /limits'
see services.build.secrets 'source and target' full 'cat /secrets'
see services.build.secrets 'uid, gid and mode' full 'cat /secret-mode'
see services.build.network none inline 'cat /interfaces'
see services.build.dockerfile_inline 'has run' inline 'wc -l </run-of-build'
see services.build.pull 'false takes the local image' inline 'cat /www/index.html'
see services.pull_policy 'never, with the image of another service' user 'cat /arguments'

before=$(inside inline 'cat /run-of-build')
echo second >app/kept
up

see services.build.context 'edited file' short 'cat /context/kept'
see services.build.additional_contexts 'edited file of the service' full 'cat /from/service'
can services.build.no_cache 'runs again' inline "! grep $before /run-of-build"

# shellcheck shell=bash
# Mounts, secrets and configs, with their owners and modes.

# put PATH OWNER MODE: creates a file whose content is its path.
put() { echo "$1" >"$1" && chown "$2" "$1" && chmod "$3" "$1"; }

mkdir -p data/{inner,fixed,nothing} other site/sub
put data/file 33:34 640
put data/inner/file 0:0 644
put data/fixed/file 0:0 644
put data/.hidden 0:0 4755
put other/file 0:0 644
put single.txt 33:34 660
put site/page 33:34 640
put site/sub/deep 0:50 604
put private.key 33:34 600
put secret.txt 33:34 640
put config.txt 33:34 664
printf '#!/bin/sh\necho runs\n' >script
: >empty
chmod 750 script site
chown 33:34 data site
ln -s file data/link
ln -s /etc/passwd data/outward
ln data/file data/twin
ln -s sub/deep site/link
touch -d @1700000000 data/file site/page
docker volume create outer >/dev/null
PASSWORD=hidden SETTING=on up

status='stat -c "%n %u:%g %a"'
see services.volumes 'type bind with source and target' writer 'cat /data/file; ls -A /data | xargs'
see services.volumes 'owners and modes in a directory' writer "$status /data /data/file /data/.hidden /data/nothing"
see services.volumes 'links and times in a directory' writer 'readlink /data/link; readlink /data/outward; stat -c "%h %Y" /data/file'
see services.volumes 'single file' writer "cat /etc/single.txt; $status /etc/single.txt"
see services.volumes 'missing directory' writer "$status /missing; touch /missing/file"
see services.volumes.bind.create_host_path true writer "$status /made"
see services.volumes 'consistency, and bind with propagation and selinux' writer 'cat /other/file'
see services.volumes 'directory within another' writer 'echo new >/inner/new; cat /data/inner/new'
can services.volumes.read_only 'writable within a writable directory' writer 'touch /data/fixed/new'
inside writer 'echo written >/data/new; echo appended >>/etc/single.txt; echo kept >/seeded/new'
see services.volumes 'directory of two services' sharer 'cat /data/new; touch /data/own; stat -c %u:%g /data/own'
see services.volumes 'single file of two services' sharer 'cat /single.txt'
can services.volumes.read_only 'single file is writable' sharer 'echo more >>/single.txt'
see volumes 'is filled from the image and shared' sharer "cat /named/file /named/new; $status /named"
can services.volumes.read_only 'volume is writable' sharer 'touch /named/other'
see services.volumes anonymous writer "$status /anonymous; grep -c ' /anonymous ' /proc/mounts"

see services.volumes.read_only 'owners and modes in a directory' reader "$status /site /site/page /site/sub/deep"
see services.volumes.read_only 'links and times in a directory' reader 'readlink /site/link; stat -c %Y /site/page'
see services.volumes.read_only 'owner and mode of a file' reader "$status /private.key"
see services.volumes.read_only program reader "/script; $status /script"
see services.volumes.read_only 'empty file' reader 'stat -c "%F %a" /empty'
see services.volumes.read_only 'missing directory' reader 'stat -c "%F %a" /absent'
see services.volumes.read_only 'file over one of the image' reader 'get localhost'
can services.volumes.read_only 'directory is writable' reader 'touch /site/new'
see services.volumes.image.subpath content reader 'cat /image/file'

see services.volumes.volume.nocopy files volumes 'ls -A /seeded | wc -l'
see services.volumes.volume.subpath content part 'cat /part/file'
listed volumes.labels value volume app_named '{{index .Labels "a.label"}}'
listed volumes.name 'has no prefix' volume own-volume-name '{{.Name}}'
inspected volumes.external name volumes '{{range .Mounts}}{{if eq .Destination "/outer"}}{{.Name}}{{end}}{{end}}'
see volumes 'driver and driver_opts' volumes 'stat -f -c "%T %b" /memory; stat -c %u /memory'

flags() { echo "awk '\$2 == \"$1\" {print \$4}' /proc/mounts | tr , '\n' | grep -E '^(r[ow]|no(exec|suid|dev)|size)' | xargs"; }
see services.tmpfs default memory "$status /plain; $(flags /plain)"
see services.tmpfs 'uid, gid, mode and size' memory "$status /owned; $(flags /owned)"
see services.tmpfs exec memory "$(flags /programs)"
see services.tmpfs 'over a directory of the image' memory "$status /seeded; ls /seeded | wc -l"
see services.volumes.tmpfs 'size and mode' memory "$status /long; $(flags /long)"

see secrets.file content payloads 'cat /run/secrets/of_file'
see secrets.file 'owner and mode' payloads "$status /run/secrets/of_file"
see secrets.environment 'content, owner and mode' payloads "cat /run/secrets/of_variable; echo; $status /run/secrets/of_variable"
see secrets 'name and labels leave the path alone' payloads 'cat /run/secrets/renamed'
see services.secrets 'source and a relative target' payloads 'cat /run/secrets/other-name'
see services.secrets 'uid, gid and mode' payloads "$status /etc/placed"
see configs.file content payloads 'cat /of_file'
see configs.file 'owner and mode' payloads "$status /of_file"
see configs.environment 'content, owner and mode' payloads "cat /of_variable; echo; $status /of_variable"
see configs 'name and labels leave the path alone' payloads 'cat /renamed /own-config-name 2>/dev/null'
see configs.content 'has variables' payloads 'cat /etc/deep/inline'
see services.configs 'source, target, uid, gid and mode' payloads "$status /etc/deep/inline"

# shellcheck shell=bash
# Services that share namespaces or volumes, and hooks. The second deployment replaces the joined service.

mkdir local
echo local >local/file
ROUND=1 STOPPED=1 up

# is_privileged FILE: a script that compares the capabilities in a file with its own.
is_privileged() { echo "test -s $1 && ! grep -Ff $1 /proc/self/status"; }

soon services.network_mode 'service, reaches the other on localhost' network 'get localhost'
soon services.network_mode 'service, is reached under the name of the other' client 'get owner:81'
soon services.network_mode 'service, is reached on a port of the other' on-host 'get 127.0.0.1:8080'
soon services.network_mode 'service, finds other services' network 'get client'
see services.network_mode 'service, host name' network hostname
see services.network_mode 'service that joins a third' chained 'get localhost'
see services.network_mode 'none, addresses' offline 'ip -o -4 address | awk "{print \$2, \$4}"'
see services.pid service processes 'cat /proc/1/comm'
inside owner 'echo memory >/dev/shm/file; echo named >/shared/file; echo anonymous >/anonymous/file'
see services.ipc 'service, shared memory' memory 'cat /dev/shm/file'
say services.ipc 'service, same namespace' "$(verdict [ "$(inside owner 'readlink /proc/self/ns/ipc')" = "$(inside memory 'readlink /proc/self/ns/ipc')" ])"
see services.volumes_from files mounts 'cat /shared/file /anonymous/file /local/file'
can services.volumes_from 'is writable' mounts 'touch /shared/new /anonymous/new /local/new'
see services.volumes_from 'ro, files' read-only 'ls /anonymous | xargs'
soon services.post_start 'command, user, working_dir and environment' hooked 'test -s /tmp/capabilities && cat /tmp/second'
can services.post_start.privileged 'has more capabilities' hooked "$(is_privileged /tmp/capabilities)"

until_true printed 1 stopped start
until_true printed 1 stubborn start
ROUND=2 STOPPED=0 up

until_true has 0 stopped
see services.pre_stop 'command, user, working_dir and environment' hooked 'grep -v signal /shared/stop'
can services.pre_stop.privileged 'has more capabilities' hooked "$(is_privileged /shared/capabilities)"
see services.stop_signal 'arrives last' hooked 'tail -n1 /shared/stop'
see services.stop_grace_period 'ends a process that ignores the signal' stubborn 'cat /shared/stubborn; echo $ROUND'
soon services.post_start 'in a new container' hooked 'cat /tmp/started'
soon services.network_mode 'service, follows a new container' client 'get owner:81'
soon services.pid 'service, follows a new container' processes 'xargs -0 -n1 </proc/1/environ | grep ROUND=2'
inside owner 'echo again >/dev/shm/file'
soon services.ipc 'service, follows a new container' memory 'grep again /dev/shm/file'
see services.volumes_from 'files after a new container' mounts 'cat /shared/file /anonymous/file /local/file'

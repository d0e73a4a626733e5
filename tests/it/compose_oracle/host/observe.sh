# shellcheck shell=bash
# Limits as the cgroups show them, privileges, and namespaces of the host.

up

# group FILE...: a script that prints those of these files of cgroup v1 and v2 that exist.
group() { echo "(cd /sys/fs/cgroup; cat $* 2>/dev/null | xargs)"; }
cpus="$(group cpu.max cpu/cpu.cfs_quota_us cpu/cpu.cfs_period_us) | awk '{print \$1 / \$2}'"
memory=$(group memory.max memory/memory.limit_in_bytes)
pids=$(group pids.max pids/pids.max)
status() { echo "awk '/^$1:/ {print \$2}' /proc/1/status"; }
# is_shared KEY NAMESPACE: the tests run in the namespace of both kinds of engines.
is_shared() { can "$1" host shared "[ \$(readlink /proc/self/ns/$2) = '$(readlink "/proc/self/ns/$2")' ]"; }

see services.cpus quota limited "$cpus"
see services.cpu_quota quota quota "$cpus"
see services.cpu_period period quota "$(group cpu.max cpu/cpu.cfs_period_us) | awk '{print \$NF}'"
can services.cpu_shares 'less than the default' limited "$(group cpu.weight cpu/cpu.shares) | grep -Ex '512|[1-9][0-9]'"
see services.cpuset CPUs limited "$(status Cpus_allowed_list)"
see services.mem_limit bytes limited "$memory"
inspected services.mem_reservation bytes limited '{{.HostConfig.MemoryReservation}}'
see services.memswap_limit bytes limited "$(group memory.max memory.swap.max memory/memory.memsw.limit_in_bytes) | awk '{print \$1 + \$2}'"
see services.pids_limit processes limited "$pids"
see services.deploy.resources.limits 'cpus, memory and pids' deployed "$cpus; $memory; $pids"
inspected services.deploy.resources.reservations.memory bytes deployed '{{.HostConfig.MemoryReservation}}'
say services.deploy.resources.reservations.cpus containers "$(count deployed)"
inspected services.deploy.labels 'on the container' deployed '<{{index .Config.Labels "of.service"}}>'
see services.shm_size default plain 'df -k /dev/shm | awk "NR > 1 {print \$2}"'
see services.shm_size KiB limited 'df -k /dev/shm | awk "NR > 1 {print \$2}"'
see services.oom_score_adj value limited 'cat /proc/1/oom_score_adj'
see services.ulimits 'soft and hard' limited 'grep -E "open files|core file" /proc/1/limits | xargs'
see services.sysctls values limited 'cat /proc/sys/net/core/somaxconn /proc/sys/kernel/msgmax'
see services.sysctls defaults plain 'cat /proc/sys/net/ipv4/ip_unprivileged_port_start /proc/sys/net/ipv4/ping_group_range | xargs'
see services.cap_add default plain "$(status CapEff)"
see services.cap_add 'one more, one less' limited "$(status CapEff)"
see services.cap_drop 'all but one' quota "$(status CapEff)"
see services.security_opt default plain "$(status NoNewPrivs); $(status Seccomp)"
see services.security_opt no-new-privileges limited "$(status NoNewPrivs)"
see services.security_opt 'no seccomp' quota "$(status Seccomp)"
see services.devices 'source, target and permissions' devices 'stat -c "%F %t:%T" /dev/short /dev/long'
can services.device_cgroup_rules 'opens the device' devices 'mknod /dev/log-buffer c 1 11 && : >/dev/log-buffer'
can services.device_cgroup_rules 'opens it without a rule' plain 'mknod /dev/log-buffer c 1 11 && : >/dev/log-buffer'
can services.privileged mounts privileged 'mount -t tmpfs tmpfs /tmp'
can services.privileged 'mounts without the key' plain 'mount -t tmpfs tmpfs /tmp'
can services.pid host shared '[ "$(cat /proc/1/comm)" != httpd ]'
is_shared services.ipc ipc
is_shared services.uts uts
is_shared services.cgroup cgroup
is_shared services.userns_mode user
see services.cgroup private limited 'cut -d: -f3 /proc/1/cgroup | sort -u'

# shellcheck shell=bash
# The process of a container: its command, variables and user, and the files that describe a project.

# shellcheck disable=SC2034
project=named
mv dotenv .env
(cd "$WORK/images" && image preset '"Env": ["PATH=/bin"], "Cmd": ["of", "image"],
  "Entrypoint": ["sh", "-c", "echo entrypoint $#: $(printf \"<%s>\" \"$@\"); exec sleep 1000", "sh"]')
OF_SHELL=shell up --profile wanted

# variable KEY SERVICE NAME...: observes variables of the first process.
variable() { see "$1" "${*:3}" "$2" "for name in ${*:3}; do tr '\n\0' '~\n' </proc/1/environ | grep ^\$name= || echo no \$name; done"; }

listed name 'prefix of the network' network named_default '{{.Name}}'
say version 'has no effect' "$(count plain)"
see services.image 'command of the image' plain 'xargs -0 </proc/1/cmdline'
say services.pull_policy 'never, with an image that the nodes have' "$(count plain)"
see services.environment 'names without the key' plain 'xargs -0 -n1 </proc/1/environ | cut -d= -f1 | sort | xargs'
can services.hostname 'default is 12 hexadecimal digits' plain 'hostname | grep -Ex "[0-9a-f]{12}"'
see services.user default plain id
see services.working_dir default plain pwd
see services.stdin_open default plain 'readlink /proc/1/fd/0'

see services.hostname name set 'hostname; echo $HOSTNAME; cat /etc/hostname'
see services.domainname 'full name' set 'hostname -f; cat /proc/sys/kernel/domainname'
see services.user name set 'id -u; id -g; echo $HOME'
see services.user numbers unset 'id; echo $HOME'
see services.group_add groups set 'id -G | xargs -n1 | sort -n | xargs'
see services.working_dir 'is created' set 'pwd; stat -c "%u:%g %a" .'
can services.read_only 'root is writable' set 'touch /tmp/file'
inspected services.runtime runc set '{{.State.Status}}'
see services.platform linux set uname
inspected services.labels values set '{{index .Config.Labels "a.label"}} {{range $k, $v := .Config.Labels}}{{if eq $k "empty"}}<{{$v}}>{{end}}{{end}}'
inspected services.label_file value set '{{index .Config.Labels "of.file"}}'
inspected services.logging 'driver and options' set '{{.HostConfig.LogConfig.Type}} {{index .HostConfig.LogConfig.Config "max-size"}}'
variable services.environment set BOTH EMPTY NUMBER OF_IMAGE
variable services.environment set OF_SHELL OF_DOTENV DEFAULT DOLLAR
variable services.environment set BRACES LINES dotted.name
variable services.environment unset OF_IMAGE NOWHERE
variable services.env_file.path set QUOTED EXPANDED
variable services.env_file.format set RAW
say services.env_file.required 'false, with a missing file' "$(count set)"
see services.tty input terminal 'readlink /proc/1/fd/0; echo $TERM'
see services.stdin_open 'a reader waits' input 'cat /proc/1/comm'

told services.entrypoint 'of the image' preset
told services.command 'words of a text' arguments
told services.command 'empty list' no-arguments
told services.entrypoint 'drops the command of the image' other-entrypoint
told services.entrypoint 'empty list' no-entrypoint
told services.entrypoint 'empty text' blank-entrypoint

variable services.extends.service extended INHERITED OVERRIDDEN
variable services.extends.file extended BESIDE
say include.path containers "$(count included)"
variable include.env_file included WORD
variable include.project_directory included INNER
say services.profiles 'containers of an active and of another profile' "$(count chosen) $(count left-out --all)"

# shellcheck shell=bash
# Keys whose effect needs another system, other hardware or a server, or that Compose ignores. The case
# compares whether a project is accepted.

accepts services.attach 'attach: false'
accepts services.blkio_config 'blkio_config: {weight: 300, weight_device: [{path: /dev/sda, weight: 400}]}'
for limit in device_{read,write}_{bps,iops}; do
  accepts services.blkio_config "blkio_config: {$limit: [{path: /dev/sda, rate: 1000}]}"
done
accepts services.cgroup_parent 'cgroup_parent: parent'
accepts services.cpu_count 'cpu_count: 1'
accepts services.cpu_percent 'cpu_percent: 50'
accepts services.cpu_rt_period 'cpu_rt_period: 1000000'
accepts services.cpu_rt_runtime 'cpu_rt_runtime: 400000'
accepts services.credential_spec 'credential_spec: {file: account.json}'
accepts services.credential_spec 'credential_spec: {registry: account}'
accepts services.credential_spec 'credential_spec: {config: account}' 'configs: {account: {content: "{}"}}'
accepts services.develop 'develop: {watch: [{path: ., action: sync, target: /app, ignore: [a], include: [b], initial_sync: true}]}'
accepts services.develop 'develop: {watch: [{path: ., action: sync+exec, target: /app, exec: {command: ls, user: web, privileged: true, working_dir: /, environment: [A=b]}}]}'
accepts services.gpus 'gpus: all'
accepts services.gpus 'gpus: [{driver: nvidia, count: 1, capabilities: [gpu]}]'
accepts services.gpus 'gpus: [{device_ids: ["0"], options: {a: b}}]'
accepts services.init 'init: true'
accepts services.isolation 'isolation: default'
accepts services.models 'models: {small: {endpoint_var: URL, model_var: MODEL}}' 'models: {small: {model: small}}'
accepts models 'models: {small: {name: small, model: small, context_size: 1024, runtime_flags: [--verbose]}}'
accepts services.networks.gw_priority 'networks: {default: {gw_priority: 10}}'
accepts services.provider 'provider: {type: cloud, options: {size: small}}'
accepts services.pull_refresh_after 'pull_refresh_after: 12h'
accepts services.runtime 'runtime: nvidia'
accepts services.storage_opt 'storage_opt: {size: 1G}'
accepts services.use_api_socket 'use_api_socket: true'
accepts services.userns_mode 'userns_mode: keep-id'
accepts services.volumes.bind.recursive 'volumes: [{type: bind, source: /etc/ssl, target: /ssl, read_only: true, bind: {recursive: disabled}}]'
accepts services.volumes.volume.labels 'volumes: [{type: volume, target: /data, volume: {labels: {a: b}}}]'

# built KEY VALUE
built() { accepts "services.build.$1" "build: {dockerfile_inline: FROM box, $1: $2}"; }
built cache_from '[box]'
built cache_to '[type=inline]'
built entitlements '[network.host]'
built isolation default
built platforms '[linux/amd64, linux/arm64]'
built privileged true
built provenance true
built sbom true
built ssh '[default]'

accepts services.deploy.placement 'deploy: {placement: {max_replicas_per_node: 1, preferences: [{spread: node.labels.zone}]}}'
for config in update_config rollback_config; do
  accepts "services.deploy.$config" "deploy: {$config: {parallelism: 2, delay: 1s, failure_action: pause, monitor: 1s, max_failure_ratio: 0.5, order: stop-first}}"
done
# reserved KEY VALUE
reserved() { accepts "services.deploy.resources.reservations.$1" "deploy: {resources: {reservations: {$1: $2}}}"; }
reserved devices '[{driver: nvidia, count: 1, capabilities: [gpu]}]'
reserved devices '[{device_ids: ["0"], capabilities: [gpu], options: {a: b}}]'
reserved generic_resources '[{discrete_resource_spec: {kind: gpu, value: 1}}]'

external_network outer
docker volume create outer >/dev/null
if [ -n "${WSW:-}" ]; then
  for kind in secret config; do echo outer | docker $kind create outer - >/dev/null; done
fi
accepts networks.external.name 'networks: {b: {external: {name: outer}}}' 'networks: [b]'
accepts networks.enable_ipv4 'networks: {b: {enable_ipv4: false, enable_ipv6: true}}' 'networks: [b]'
accepts networks.driver 'networks: {b: {driver: macvlan, driver_opts: {parent: eth0}}}' 'networks: [b]'
accepts networks.ipam.options 'networks: {b: {ipam: {options: {a: b}}}}' 'networks: [b]'
accepts volumes.external.name 'volumes: {data: {external: {name: outer}}}' 'volumes: ["data:/data"]'
for section in secrets configs; do
  accepts "$section.external.name" "$section: {b: {external: {name: outer}}}" "$section: [b]"
  accepts "$section.template_driver" "$section: {b: {file: compose.yaml, template_driver: golang}}" "$section: [b]"
done
accepts secrets 'secrets: {b: {file: compose.yaml, driver: vault, driver_opts: {a: b}}}' 'secrets: [b]'

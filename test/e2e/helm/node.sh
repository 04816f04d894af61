#!/usr/bin/env bash
# A node with its own network, processes, mounts and control groups. Runs after control-plane.sh.
# Usage: node.sh create nodeN ZONE | on nodeN | off nodeN
set -euo pipefail
name=$2 number=${2#node}
address=198.18.0.1$number pods=198.18.$number.0/24 host=198.18.0.1
mkdir -p "$name"

create() {
  echo "$1" >"$name/zone"
  ip route add "$pods" via "$address"
  # In memory, because other tests can stall the disk for many seconds.
  for volume in "$name"-{1..6}; do
    mkdir -p "/run/volumes/$volume/lost+found"
    cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: { name: $volume }
spec:
  storageClassName: local
  capacity: { storage: 50Gi }
  accessModes: [ReadWriteOnce]
  local: { path: /mnt/$volume }
  nodeAffinity:
    required:
      nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: In, values: [$name] }] }]
END
  done | kubectl create --validate=false -f -
  power_on
}

power_on() {
  ip netns add "$name"
  ip link add "$name" master nodes up type veth peer eth0 address "02:00:00:00:01:0$number" netns "$name"
  nsenter --net="/run/netns/$name" unshare --mount --uts --ipc --pid --kill-child --mount-proc \
    catatonit -- "$0" boot "$name" >>"$name/boot.log" 2>&1 </dev/null &
  echo $! >"$name/pid"
}

# The cable goes first, so that no peer receives a reset.
power_off() {
  local first
  first=$(pgrep --parent "$(cat "$name/pid")")
  ip link delete "$name"
  kill -KILL "$first"
  while [ -e "/proc/$first" ]; do sleep 0.1; done
  ip netns delete "$name"
}

boot() {
  cd "$name"
  hostname "$name"
  ip link set lo up
  ip address add "$address/24" dev eth0
  ip link set eth0 up
  ip route add default via $host

  mkdir -p lib log cni
  mount --bind lib /var/lib
  mount --bind log /var/log
  mount --bind /run/volumes /mnt
  mount -t tmpfs tmpfs /run
  # This /proc is new, so the global settings need their protection again. The kubelet insists on
  # three values, and gets plain files.
  for folder in /proc/sys/{vm,kernel,fs}; do mount --bind -o ro "$folder" "$folder"; done
  for setting in vm/overcommit_memory=1 kernel/{panic=10,panic_on_oops=1}; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
  done
  mount --make-rshared /
  for root in $(findmnt -n -l -t cgroup,cgroup2 -o TARGET); do mkdir -p "$root/$name"; done

  cat >cni/pods.conflist <<END
{ "cniVersion": "0.4.0", "name": "pods", "plugins": [{ "type": "ptp",
  "ipam": { "type": "host-local", "subnet": "$pods", "routes": [{ "dst": "0.0.0.0/0" }] } }] }
END
  cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "registry.example.com/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$PWD/cni" }
END
  cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
cgroupRoot: /$name
failSwapOn: false
oomScoreAdj: $(cat /proc/self/oom_score_adj)
maxOpenFiles: $(ulimit -Hn)
clusterDNS: [$host]
clusterDomain: cluster.local
resolvConf: ''
volumePluginDir: $PWD/flex
evictionHard: { memory.available: 1Mi }
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
END
  containerd --config containerd.toml >>containerd.log 2>&1 &
  until [ -S /run/containerd/containerd.sock ]; do sleep 0.2; done
  # Zero leaves the size of the kernel's table of connections as it is.
  kube-proxy --kubeconfig ../kubeconfig --conntrack-max-per-core 0 --cluster-cidr 198.18.0.0/16 \
    --oom-score-adj "$(cat /proc/self/oom_score_adj)" >>kube-proxy.log 2>&1 &
  # As systemd would, because a kubelet exits if containerd is slow to answer at first.
  until kubelet --config kubelet.yaml --kubeconfig ../kubeconfig --node-ip "$address" \
    --node-labels "topology.kubernetes.io/zone=$(cat zone)" >>kubelet.log 2>&1; do sleep 5; done
}

case $1 in
  create) create "$3" ;;
  on) power_on ;;
  off) power_off ;;
  boot) boot ;;
esac

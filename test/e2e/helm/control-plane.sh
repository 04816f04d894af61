#!/usr/bin/env bash
# Starts all that docs/kubernetes.md takes for granted, except the nodes. Runs in a sandbox, in the
# folder for its files. Usage: control-plane.sh [SECONDS_OF_DNS_CACHE]
#
# 198.18.0.1 is this host, 198.18.0.1N node N, 198.18.N.0/24 its pods, and 198.19.0.0/24 the Services.
set -euo pipefail
host=198.18.0.1
declare -A pids
start() {
  "$@" >"$1.log" 2>&1 </dev/null &
  pids[$1]=$!
}
await() {
  until curl -fs --cacert host.crt "$2"; do
    kill -0 "${pids[$1]}" || { tail "$1.log" >&2 && exit 1; }
    sleep 0.5
  done
}

# A control plane usually has machines of its own, so busy pods must not take its CPU time.
shares=/sys/fs/cgroup/cpu/main/cpu.shares
if [ -e $shares ]; then echo 8192 >$shares; fi

ip link add nodes address 02:00:00:00:00:01 type bridge
ip address add $host/24 dev nodes
ip link set nodes up
echo 1 >/proc/sys/net/ipv4/ip_forward
printf '127.0.0.1 localhost\n%s registry.example.com s3.example.com\n' $host >hosts
mount --bind hosts /etc/hosts

openssl ecparam -genkey -name prime256v1 -noout -out host.key
openssl req -x509 -key host.key -out host.crt -subj /CN=host \
  -addext "subjectAltName=IP:$host,IP:198.19.0.1,DNS:registry.example.com" 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,1,system:masters" >tokens
cat >kubeconfig <<END
apiVersion: v1
kind: Config
current-context: test
contexts: [{ name: test, context: { cluster: test, user: test } }]
clusters: [{ name: test, cluster: { server: 'https://$host:6443', certificate-authority: $PWD/host.crt } }]
users: [{ name: test, user: { token: '$token' } }]
END

# In memory, because other tests can stall the disk for many seconds.
start etcd --data-dir /run/etcd
# The feature gate is on by default from Kubernetes 1.35.
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $host --etcd-compaction-interval 0 \
  --tls-cert-file host.crt --tls-private-key-file host.key --token-auth-file tokens \
  --authorization-mode RBAC --service-cluster-ip-range 198.19.0.0/24 --service-account-issuer test \
  --service-account-key-file host.key --service-account-signing-key-file host.key \
  --kubelet-preferred-address-types InternalIP --feature-gates PodTopologyLabelsAdmission=true

cat >registry.yaml <<END
version: 0.1
storage: { filesystem: { rootdirectory: $PWD/registry } }
http: { addr: '$host:443', tls: { certificate: host.crt, key: host.key } }
END
start docker-registry serve registry.yaml
mkdir -p s3/backups
MINIO_ROOT_USER=your-key-id MINIO_ROOT_PASSWORD=your-secret-key MINIO_BROWSER=off MINIO_UPDATE=off \
  start minio server s3 --address $host:9000 --certs-dir s3-certs

await kube-apiserver https://$host:6443/readyz
common=(--kubeconfig kubeconfig --leader-elect=false --secure-port 0)
start kube-scheduler "${common[@]}"
start kube-controller-manager "${common[@]}" --root-ca-file host.crt --flex-volume-plugin-dir flex

cat >Corefile <<END
. {
  bind $host
  ${1:+cache $1}
  hosts {
    fallthrough
  }
  kubernetes cluster.local {
    kubeconfig kubeconfig test
    ttl 30
  }
  template ANY ANY svc {
    rcode NXDOMAIN
  }
}
END
start coredns

{
  cat <<END
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: { name: local, annotations: { storageclass.kubernetes.io/is-default-class: 'true' } }
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
END
  # In place of the Prometheus operator. These definitions accept any content.
  for kind in PodMonitor PrometheusRule; do
    cat <<END
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: ${kind,,}s.monitoring.coreos.com }
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: { kind: $kind, plural: ${kind,,}s }
  versions:
    - name: v1
      served: true
      storage: true
      schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } }
END
  done
} | kubectl create --validate=false -f -

# The first process of each pod.
tar -ch -C /usr/bin catatonit |
  podman import --change 'ENTRYPOINT ["/catatonit", "-P"]' - registry.example.com/pause:1
await docker-registry https://$host/v2/
podman push registry.example.com/pause:1

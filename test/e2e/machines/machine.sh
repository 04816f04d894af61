#!/usr/bin/env bash
# Machines that boot systemd, each with its own network, processes and files. Runs in a sandbox.
#
#   machine.sh prepare IMAGE NPM_CACHE NPM_REGISTRY   once: the network, S3, and the common files
#   machine.sh on|off|erase NAME                      NAME is admin, db1, db2 or db3
#   machine.sh run NAME SCRIPT
set -euo pipefail
# In memory, because other tests can stall the disk for many seconds.
all=/run/machines
name=$2 machine=$all/$2

prepare() {
  ip link add machines address 02:00:00:00:00:01 up type bridge
  ip address add 198.18.0.1/24 dev machines
  mkdir -p $all/{s3/backups,common/{etc/{apt,ssh/sshd_config.d,systemd/system},root/.ssh}}
  MINIO_ROOT_USER=your-key-id MINIO_ROOT_PASSWORD=your-secret-key MINIO_BROWSER=off MINIO_UPDATE=off \
    minio server $all/s3 --address 198.18.0.1:9000 --certs-dir s3-certs >minio.log 2>&1 &
  ln -s "$1" $all/image
  ln -s "$2" $all/npm

  cd $all/common
  printf '198.18.0.%s %s.example.com\n' 1 s3 10 admin 11 db1 12 db2 13 db3 >etc/hosts
  echo '127.0.0.1 localhost' >>etc/hosts
  touch etc/{apt/sources.list,resolv.conf,machine-id}
  printf 'offline=true\nregistry=%s\n' "$3" >root/.npmrc
  install -m 600 "$1/etc/ssh/ssh_host_ed25519_key" root/.ssh/id_ed25519
  cp "$1/etc/ssh/ssh_host_ed25519_key.pub" root/.ssh/authorized_keys
  echo "* $(cat root/.ssh/authorized_keys)" >root/.ssh/known_hosts
  printf 'UsePAM no\nKexAlgorithms curve25519-sha256\n' >etc/ssh/sshd_config.d/test.conf
  # This Node.js looks for the file below /root, and has libraries that Debian must not use.
  printf '[Manager]\nDefaultEnvironment=OPENSSL_CONF=/dev/null\n' >etc/systemd/system.conf
  for unit in ldconfig.service getty.target {fstrim,apt-daily,apt-daily-upgrade}.timer; do
    ln -s /dev/null "etc/systemd/system/$unit"
  done
}

first_process() { pgrep --parent "$(cat "$machine/pid")"; }

run() {
  nsenter --all --target "$(first_process)" env -i HOME=/root \
    PATH=/usr/local/bin:/usr/sbin:/usr/bin bash -euo pipefail -c "cd; $1"
}

on() {
  local address group
  address=$(awk "/ $name\\./ { print \$1 }" $all/common/etc/hosts)
  mkdir -p "$machine"/{root,{,npm-}{upper,work}}
  ip netns add "$name"
  ip link add "$name" master machines up type veth peer eth0 address "02:00:00:00:01:${address##*.}" netns "$name"
  nsenter --net="/run/netns/$name" sh -ec "ip address add $address/24 dev eth0; ip link set eth0 up"
  group=$(mktemp -d -p "$(findmnt -n -t cgroup2 -o TARGET)")
  chmod 755 "$group"
  (
    echo $BASHPID >"$group/cgroup.procs"
    exec nsenter --net="/run/netns/$name" unshare --mount --uts --ipc --cgroup --pid --kill-child "$0" boot "$name"
  ) >"$machine/boot.log" 2>&1 </dev/null &
  echo $! >"$machine/pid"
  until run 'systemctl is-active ssh' >/dev/null 2>&1; do
    kill -0 $! || { cat "$machine/boot.log" >&2 && exit 1; }
    sleep 0.5
  done
}

# The cable goes first, so that no peer receives a reset.
off() {
  local first
  first=$(first_process)
  ip link delete "$name"
  kill -KILL "$first"
  while [ -e "/proc/$first" ]; do sleep 0.1; done
  ip netns delete "$name"
}

erase() { rm -r "$machine"; }

boot() {
  cd "$machine"
  mount -t overlay -o "lowerdir=$all/common:$all/image,upperdir=upper,workdir=work,index=off" overlay root
  mount --mkdir -t overlay -o "lowerdir=$all/npm,upperdir=npm-upper,workdir=npm-work,index=off" overlay root/root/.npm
  cd root
  echo "$name" >etc/hostname
  # As Debian's installer writes it.
  sed -i "s/.* $name\./127.0.1.1 $name./" etc/hosts
  # The image has these packages only because no mirror can be reached.
  rm -f etc/systemd/system/multi-user.target.wants/{etcd,prometheus}.service
  mount --bind -o ro "$HOME" mnt
  mount -t proc proc proc
  mount --bind -o ro proc/sys proc/sys
  cat /proc/sys/kernel/random/uuid >../boot_id
  mount --bind ../boot_id proc/sys/kernel/random/boot_id
  mount -t sysfs -o ro sysfs sys
  mount -t cgroup2 none sys/fs/cgroup
  mount -t tmpfs -o mode=755 tmpfs dev
  cp -a /dev/{null,zero,full,random,urandom,tty} dev
  mount --mkdir -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
  ln -s pts/ptmx dev/ptmx
  pivot_root . media
  hash -r
  umount --lazy /media
  mount --make-rshared /
  exec setpriv --bounding-set -sys_time,-sys_module,-sys_rawio,-syslog,-audit_control,-audit_read \
    env -i container=kvs-test /usr/lib/systemd/systemd
}

if [ "$1" = prepare ]; then "$@"; else "$1" "${@:3}"; fi

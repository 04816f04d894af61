#!/usr/bin/env bash
# Namespaces and control groups in which container engines change nothing on this machine. There is
# no route out, and the global settings of the kernel are read-only.
#
#   sandbox.sh open DIRECTORY        prints a line when it is ready; at the end of its input, it
#                                    stops all processes and removes the directory
#   sandbox.sh run DIRECTORY SCRIPT  runs Bash inside
set -euo pipefail
directory=$2

groups=()
if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
  # In version 2, only the root can have both processes and children with controllers.
  groups=("/sys/fs/cgroup/${directory##*/}")
else
  while IFS=: read -r _ name path; do
    name=${name#name=}
    root=/sys/fs/cgroup/${name:-unified}
    if [ -d "$root" ]; then groups+=("$root${path%/}/${directory##*/}"); fi
  done </proc/self/cgroup
fi

join() { for group; do echo $BASHPID >"$group/cgroup.procs"; done; }

remove() {
  # A group stays busy until the kernel has ended its processes.
  for group in "${groups[@]}"; do
    for _ in {1..100}; do
      [ -d "$group" ] || break
      find "$group" -depth -type d -delete 2>/dev/null || sleep 0.1
    done
  done
  rm -rf --one-file-system "$directory"
}

open() {
  trap remove EXIT
  for group in "${groups[@]}"; do
    mkdir "$group"
    if [ -e "$group/cpuset.mem_exclusive" ]; then
      cp "$group"/../cpuset.{cpus,mems} "$group"
      echo 1 >"$group/cgroup.clone_children"
    fi
    mkdir "$group/main"
    # By default, all its processes together would get the CPU time of one process outside.
    if [ -e "$group/cpu.shares" ]; then echo 8192 >"$group/cpu.shares"; fi
  done
  (
    join "${groups[@]}"
    exec unshare --mount --net --uts --ipc --cgroup bash "$0" isolate "$directory"
  )
}

isolate() {
  echo $$ >"$directory/pid"
  umount --lazy /sys
  mount -t sysfs -o ro sysfs /sys
  if [ ${#groups[@]} = 1 ]; then
    mount -t cgroup2 none /sys/fs/cgroup
    join /sys/fs/cgroup/main
    sed -E 's/\w+/+&/g' /sys/fs/cgroup/cgroup.controllers >/sys/fs/cgroup/cgroup.subtree_control
  else
    mount -t tmpfs tmpfs /sys/fs/cgroup
    while IFS=: read -r _ name _; do
      case $name in
        '') mount --mkdir -t cgroup2 none /sys/fs/cgroup/unified ;;
        *) mount --mkdir -t cgroup -o "${name/name=/none,name=}" none "/sys/fs/cgroup/${name#name=}" ;;
      esac
    done </proc/self/cgroup
  fi
  for folder in /run /var/log /var/lib /var/cache /dev/shm; do mount -t tmpfs tmpfs $folder; done
  ip link set lo up
  # shellcheck disable=SC2016 # The inner shell expands it.
  exec unshare --pid --kill-child --mount-proc catatonit -- bash -ec '
    for folder in /proc/sys/{vm,kernel,fs}; do mount --bind -o ro $folder $folder; done
    mount --make-rshared /
    echo ready
    exec cat'
}

run() {
  join "${groups[@]/%//main}"
  exec nsenter --all --target "$(pgrep --parent "$(cat "$directory/pid")")" \
    env -i PATH="$PATH" HOME="$directory" CONTAINERS_CONF="$directory/containers.conf" \
    CONTAINERS_STORAGE_CONF="$directory/storage.conf" bash -euo pipefail -c "cd; $1" </dev/null
}

"$1" "${@:3}"

#!/usr/bin/env bash
# Kills the server that etcd's API names as the leader, in a cluster that run.sh has started.
set -euo pipefail
url=http://${ENDPOINTS%%,*}/v3
id=$(curl -fsS -d '{}' "$url/maintenance/status" | jq .leader)
address=$(curl -fsS -d '{}' "$url/cluster/member/list" |
  jq -r ".members[] | select(.ID == $id) | .clientURLs[0]")
kill -KILL "$(cat "$SUITE_LOGS/${address##*:}.pid")"

#!/usr/bin/env bash
# Runs etcd's own tests, or real clients of etcd, on the built programs. See README.md.
# Usage: [TEST=pattern] run.sh slice|grpc|gateway|differs|clients
# shellcheck disable=SC2016 # The shell that starts a server expands the variables in its command.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
here=$PWD/test/conformance

binaries=$("$here/build.sh")
logs=$(mktemp -d -t kvs-conformance.XXXXXX)
# Only failed attempts leave files.
trap 'find "$logs" -type d -empty -delete' EXIT

# go/server/template.go describes these variables. Partition tests use addresses other than
# loopback, which need --insecure. A test passes its settings in variables with etcd's names.
export SUITE_FOLDER=$PWD SUITE_FAILOVER_MS=1500
export SUITE_SERVICE='exec node bin/kvs-viewleader.js --insecure --data-dir {service_dir} \
  --listen {service_host}:{service_port} --http 127.0.0.1:0'
export SUITE_SERVER='exec node bin/kvs-server.js --insecure --data-dir {dir} \
  --listen {host}:{port} --leader {service_host}:{service_port} \
  ${ETCD_MAX_REQUEST_BYTES:+--etcd-max-request $ETCD_MAX_REQUEST_BYTES} \
  ${ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL:+--etcd-progress-interval \
    $ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL}'

run_groups() {
  "$binaries/runtests" -list "$here/tests.tsv" -binaries "$binaries" -work "$logs" \
    -sources /usr/share/gocode/src/go.etcd.io/etcd -groups "$1" -only "${TEST:-}"
}

run_clients() {
  local client count=0 passed=0
  SUITE_SERVER='echo $$ >"$SUITE_LOGS/{port}.pid"; '$SUITE_SERVER
  export FAULT=test/conformance/kill-primary.sh
  for client in "$here"/clients/*; do
    [[ ${client##*/} =~ ${TEST:-.} ]] || continue
    echo "${client##*/}:"
    count=$((count + 1))
    export SUITE_LOGS=$logs/${client##*/}
    mkdir "$SUITE_LOGS"
    if "$binaries/withserver" -size 3 "$client"; then
      passed=$((passed + 1))
      rm -r "$SUITE_LOGS"
    else
      echo "FAILED ${client##*/}; the logs of the servers are in $SUITE_LOGS"
    fi
  done
  echo "etcd's clients: $passed of $count passed"
  ((count > 0 && passed == count))
}

case ${1:-} in
  slice | differs) run_groups "$1" ;;
  grpc) run_groups 'slice|grpc' ;;
  gateway)
    # Most of these tests start two clusters of one member on the same ports. A view leader in a
    # process of its own would survive from the first to the second.
    SUITE_SERVICE=''
    SUITE_SERVER='exec node bin/kvs-server.js --dev --data-dir {dir} --listen {host}:{peer_port} \
      --etcd-listen {host}:{port} --etcd-json-calls ${ETCD_MAX_CONCURRENT_STREAMS:-0}'
    run_groups gateway
    ;;
  clients) run_clients ;;
  *)
    echo 'Name a part: slice, grpc, gateway, differs or clients.' >&2
    exit 2
    ;;
esac

#!/usr/bin/env bash
# Runs the tests that etcd's authors wrote on the built programs. docs/etcd.md describes the suite.
#
#   ETCD_SUITE=FOLDER scripts/etcd-suite.sh [--slice] [OPTIONS OF FOLDER/run.sh]
set -euo pipefail
if [ ! -x "${ETCD_SUITE:-}/run.sh" ]; then
  echo 'etcd-suite.sh: set ETCD_SUITE to the folder of the suite, which has run.sh' >&2
  exit 2
fi
run=$(realpath "$ETCD_SUITE/run.sh")
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# These tests and the area `auth` need something in which kvs differs. docs/etcd.md has the reasons.
excused=(
  TestV3StorageQuotaApply TestV3StorageQuotaAPI TestKVPutError TestV3AlarmDeactivate
  TestV3LargeRequests TestKVLargeRequests
  TestBalancerUnderNetworkPartitionSerializableGet
  TestDropReadUnderNetworkPartition
  TestLeaseRenewLostQuorum
)

# About a minute of tests that allow at least 10 s for each step, so they pass on a busy machine.
slice=(
  TestKVRange TestKVDeleteRange TestKVCompactError TestV3PutIgnoreValue TestV3PutIgnoreLease
  TestTxnCompareRange TestV3TxnNestedPath TestSTMSerializableSnapshotPut
  TestV3WatchWithPrevKV TestV3WatchFutureRevision TestV3WatchWrongRange TestMirrorSyncBase
  TestLeaseLeases TestLeaseTimeToLiveLeaseNotFound TestLeasingDo TestLeasingTxnRandIfThenOrElse
  TestMutexSessionRelock TestElectionSessionRecampaign TestElectionObserveCompacted
  TestQueueOneReaderOneWriter TestMaintenanceHashKV TestMemberList
)

# Prints a pattern for the tests with the given names. A test is listed as SUITE/AREA/NAME.
named() {
  local IFS='|'
  echo "/($*)\$"
}

if [ "${1:-}" = --slice ]; then
  shift
  only=$(named "${slice[@]}")
else
  only="^($("$run" --list | grep -vE "/auth/|$(named "${excused[@]}")" | paste -sd '|'))\$"
fi

# Partition tests use addresses other than loopback, which need --insecure. A test passes its
# settings to each server in variables with etcd's names.
exec "$run" --only "$only" --jobs 1 --limit 3m --failover-ms 1500 \
  --service 'exec node bin/kvs-viewleader.js --insecure --data-dir {service_dir} \
    --listen {service_host}:{service_port} --http 127.0.0.1:0' \
  --server 'exec node bin/kvs-server.js --insecure --data-dir {dir} \
    --listen {host}:{port} --leader {service_host}:{service_port} \
    --etcd-max-request ${ETCD_MAX_REQUEST_BYTES:-1.5MiB} \
    --etcd-progress-interval ${ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL:-10m}' \
  "$@"

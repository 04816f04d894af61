# Alert rules for kvs. Each cluster is one job, whose name contains "kvs".
# `runbook_url` is relative to the repository, or to the installed package @kvsdb/server.
groups:
  - name: kvs-availability
    rules:
      - alert: KvsClusterDown
        # Needs no live process. A cluster is expected while it has targets, and for 7 days after
        # they have vanished. The last line is for a Prometheus that knows no cluster at all; the
        # Helm chart puts the job of its release there.
        expr: |
          (
            group by (job) (kvs_ready)
            or group by (job) (last_over_time(kvs_leader_active[7d]))
            or max by (job) (up{job=~".*kvs.*"}) == 0
          ) unless on (job) (kvs_ready == 1 and kvs_has_view_leader)
          or on () absent(up{job=~".*kvs.*"})
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: 'Prometheus finds no ready server of {{ or $labels.job "any kvs cluster" }}.'
          runbook_url: docs/alerts.md#kvsclusterdown

      - alert: KvsBucketsUnavailable
        expr: |
          max by (job) (kvs_buckets_unavailable) > 0
          or max by (job) (kvs_buckets_unserved{reason=~"no_primary|no_lease|comparing_log"}) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: '{{ $value }} buckets of {{ $labels.job }} can be neither read nor written.'
          runbook_url: docs/alerts.md#kvsbucketsunavailable

      - alert: KvsWritesMissing
        expr: max by (job, server) (kvs_server_kept_buckets) > 0
        labels:
          severity: critical
        annotations:
          summary: 'Only {{ $labels.server }} has some acknowledged writes. Read its copy with kvs-server --extract, and give it up with kvs-client server resume --accept-data-loss.'
          runbook_url: docs/alerts.md#kvswritesmissing

      - alert: KvsTooFewReplicas
        expr: max by (job) (kvs_buckets_unserved{reason="too_few_replicas"}) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: '{{ $value }} buckets of {{ $labels.job }} take no writes, because too few replicas are in sync.'
          runbook_url: docs/alerts.md#kvstoofewreplicas

      - alert: KvsRepeatedOutages
        # Each short recovery, as in a crash loop, restarts the wait of the three alerts above.
        expr: |
          count_over_time((group by (job) (
            ALERTS{alertname=~"KvsClusterDown|KvsBucketsUnavailable|KvsTooFewReplicas", alertstate="pending"}
          ))[15m:15s]) > 20
        labels:
          severity: critical
        annotations:
          summary: 'Short outages of {{ $labels.job }} add up to more than 5 of the last 15 minutes.'
          runbook_url: docs/alerts.md#kvsrepeatedoutages

      - alert: KvsWritesStalled
        # The metric is 0 between the attempts of a client.
        expr: max_over_time(kvs_commit_stalled_seconds[1m]) > 60
        labels:
          severity: critical
        annotations:
          summary: 'A log that {{ $labels.instance }} leads has committed no write for {{ $value | humanizeDuration }}.'
          runbook_url: docs/alerts.md#kvswritesstalled

      - alert: KvsRequestsFailing
        expr: |
          sum by (job) (rate(kvs_request_failures_total[5m]))
          / sum by (job) (rate(kvs_requests_total{operation!="watch"}[5m])) > 0.05
          or max by (job) (
            sum by (job, namespace) (rate(kvs_requests_total{
              operation!="watch", code=~"UNAVAILABLE|OUTCOME_UNKNOWN|NOT_ENOUGH_REPLICAS|DAMAGED|DISK_FULL"
            }[5m]))
            / sum by (job, namespace) (rate(kvs_requests_total{operation!="watch"}[5m]))
          ) > 0.05
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: '{{ $value | humanizePercentage }} of the requests to {{ $labels.job }}, or to one of its namespaces, fail.'
          runbook_url: docs/alerts.md#kvsrequestsfailing

      - alert: KvsClientsRefused
        # These calls never become requests. One client that fails once a minute is enough.
        expr: sum by (job) (increase(kvs_calls_refused_total{reason!="not_allowed"}[5m])) > 4
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.job }} keeps refusing the calls of a client.'
          runbook_url: docs/alerts.md#kvsclientsrefused

      - alert: KvsRequestsStopped
        # For failures that no daemon sees, such as a cut between the clients and the cluster. It
        # begins after an hour of steady requests, and lasts until the next request.
        expr: |
          (
            sum_over_time((sum by (job) (rate(kvs_requests_total{operation!="watch"}[5m])) > bool 0)[70m:5m]) >= 12
            or group by (job) (ALERTS{alertname="KvsRequestsStopped"})
          )
          and on (job) (kvs_ready == 1 and kvs_has_view_leader)
          unless on (job) rate(kvs_requests_total{operation!="watch"}[5m]) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.job }} had steady requests, and now receives none.'
          runbook_url: docs/alerts.md#kvsrequestsstopped

      - alert: KvsCertificateExpired
        # Scrapes of the daemon fail from then on.
        expr: last_over_time(kvs_certificate_expiry_timestamp_seconds[1h]) < time()
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'A certificate of {{ $labels.instance }} has expired.'
          runbook_url: docs/alerts.md#kvscertificateexpired

      - alert: KvsNoViewLeader
        expr: max by (job) (kvs_has_view_leader) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: 'No server of {{ $labels.job }} has a view leader, so the next failure stops a part of the cluster.'
          runbook_url: docs/alerts.md#kvsnoviewleader

      - alert: KvsViewStoreDown
        expr: kvs_view_store_up == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: 'The view leader {{ $labels.instance }} cannot use its store.'
          runbook_url: docs/alerts.md#kvsviewstoredown

      - alert: KvsServerDown
        # A server has no series once its copies are made elsewhere, by default after 5 min.
        expr: |
          kvs_server_up == 0
          or (last_over_time(kvs_server_up[1h]) == 0 unless on (job, id) kvs_server_up)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The server {{ $labels.server }} sends no heartbeats or cannot be reached.'
          runbook_url: docs/alerts.md#kvsserverdown

      - alert: KvsProcessDown
        expr: up{job=~".*kvs.*"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Prometheus cannot scrape {{ $labels.instance }}.'
          runbook_url: docs/alerts.md#kvsprocessdown

      - alert: KvsProcessRestarting
        expr: changes(process_start_time_seconds{job=~".*kvs.*"}[15m]) > 3
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has restarted {{ $value }} times in 15 minutes.'
          runbook_url: docs/alerts.md#kvsprocessrestarting

      - alert: KvsNotReady
        expr: kvs_ready == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} runs, but is not ready.'
          runbook_url: docs/alerts.md#kvsnotready

      - alert: KvsUnderReplicated
        expr: kvs_buckets_under_replicated > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} buckets of {{ $labels.job }} have fewer replicas than wanted.'
          runbook_url: docs/alerts.md#kvsunderreplicated

      - alert: KvsMoveStuck
        expr: kvs_move_stalled_seconds > 600
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'A move of data in {{ $labels.job }} makes no progress.'
          runbook_url: docs/alerts.md#kvsmovestuck

  - name: kvs-speed
    rules:
      - alert: KvsHighLatency
        expr: |
          histogram_quantile(0.99, sum by (job, le) (
            rate(kvs_request_duration_seconds_bucket{operation=~"get|set|delete|add|expire"}[5m])
          )) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '1 % of the single-key requests to {{ $labels.job }} take over {{ $value | humanizeDuration }}.'
          runbook_url: docs/alerts.md#kvshighlatency

      - alert: KvsSlowDisk
        expr: histogram_quantile(0.9, rate(kvs_flush_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '10 % of the flushes of {{ $labels.instance }} take over {{ $value | humanizeDuration }}.'
          runbook_url: docs/alerts.md#kvsslowdisk

      - alert: KvsEventLoopStalled
        expr: rate(kvs_event_loop_delay_seconds_sum[5m]) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The event loop of {{ $labels.instance }} is blocked for {{ $value | humanizePercentage }} of the time.'
          runbook_url: docs/alerts.md#kvseventloopstalled

      - alert: KvsSlowServer
        expr: kvs_server_slow == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'The server {{ $labels.server }} is much slower than the other replicas.'
          runbook_url: docs/alerts.md#kvsslowserver

      - alert: KvsWatchLagging
        expr: kvs_watch_lag_seconds > 30
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'A watch on {{ $labels.instance }} is {{ $value | humanizeDuration }} behind.'
          runbook_url: docs/alerts.md#kvswatchlagging

      - alert: KvsGossipLagging
        expr: kvs_gossip_lag_seconds > 30
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Causal writes of {{ $labels.instance }} have not reached {{ $labels.peer }} for {{ $value | humanizeDuration }}.'
          runbook_url: docs/alerts.md#kvsgossiplagging

  - name: kvs-capacity
    rules:
      - alert: KvsDiskFull
        expr: kvs_disk_full == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'The disk of {{ $labels.instance }} is full: it accepts no more data.'
          runbook_url: docs/alerts.md#kvsdiskfull

      - alert: KvsDiskAlmostFull
        expr: |
          kvs_disk_free_bytes < 0.1 * kvs_disk_size_bytes
          or kvs_disk_free_bytes < 2 * kvs_disk_min_free_bytes
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B left.'
          runbook_url: docs/alerts.md#kvsdiskalmostfull

      - alert: KvsNoSpaceForCopies
        expr: kvs_replicas_without_space > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value }} replicas in {{ $labels.job }} are not copied, because no disk has space for them.'
          runbook_url: docs/alerts.md#kvsnospaceforcopies

      - alert: KvsNoSpaceForRepair
        expr: kvs_server_loss_irreparable == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'If {{ $labels.server }} were lost, the other disks would have no space for its copies.'
          runbook_url: docs/alerts.md#kvsnospaceforrepair

      - alert: KvsDiskFillsEarly
        expr: kvs_server_fills_early == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'The disk of {{ $labels.server }} fills much sooner than the others.'
          runbook_url: docs/alerts.md#kvsdiskfillsearly

      - alert: KvsNamespaceFull
        expr: kvs_namespace_size_bytes >= kvs_namespace_max_size_bytes
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'The namespace {{ $labels.namespace }} has reached its size limit, and takes only deletes.'
          runbook_url: docs/alerts.md#kvsnamespacefull

      - alert: KvsNamespaceNearQuota
        expr: kvs_namespace_size_bytes / kvs_namespace_max_size_bytes > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The namespace {{ $labels.namespace }} uses {{ $value | humanizePercentage }} of its size limit.'
          runbook_url: docs/alerts.md#kvsnamespacenearquota

      - alert: KvsResourceNearLimit
        expr: kvs_resource_usage_ratio > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'A user of {{ $labels.instance }} holds {{ $value | humanizePercentage }} of its share of the {{ $labels.resource }}.'
          runbook_url: docs/alerts.md#kvsresourcenearlimit

      - alert: KvsFileDescriptorsLow
        expr: process_open_fds{job=~".*kvs.*"} / process_max_fds > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors.'
          runbook_url: docs/alerts.md#kvsfiledescriptorslow

      - alert: KvsCertificateExpiring
        expr: kvs_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.'
          runbook_url: docs/alerts.md#kvscertificateexpiring

      - alert: KvsAuditLogFailing
        expr: kvs_audit_log_up == 0 or increase(kvs_audit_lines_dropped_total[1h]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} cannot write its audit log, or has dropped lines of it.'
          runbook_url: docs/alerts.md#kvsauditlogfailing

      - alert: KvsDataDamaged
        expr: |
          kvs_data_damaged == 1
          or increase(kvs_damages_total[1h]) > 0 or increase(kvs_replica_differences_total[1h]) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has found damaged or differing records.'
          runbook_url: docs/alerts.md#kvsdatadamaged

      - alert: KvsClockSkew
        expr: kvs_server_clock_skew_seconds != 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The clock of {{ $labels.server }} differs from that of the view leader by {{ $value | humanizeDuration }}.'
          runbook_url: docs/alerts.md#kvsclockskew

      - alert: KvsBackupOld
        expr: |
          max by (job) (kvs_backup_age_seconds) > 26 * 3600
          or (
            max by (job) (kvs_buckets) and max by (job) (kvs_buckets offset 26h)
            unless max by (job) (kvs_backup_age_seconds)
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }} has had no good backup for more than 26 hours.'
          runbook_url: docs/alerts.md#kvsbackupold

# Scrapes a kvs cluster that has certificates. See docs/systemd.md.
global:
  scrape_interval: 15s
  scrape_timeout: 10s
  evaluation_interval: 15s

rule_files:
  - alerts.yml
  - view-store-alerts.yml

scrape_configs:
  # One job for each cluster. Its name must contain "kvs".
  - job_name: kvs
    scheme: https
    tls_config:
      ca_file: /etc/prometheus/kvs/ca.crt
      # From `kvs-client cert create-cluster`.
      cert_file: /etc/prometheus/kvs/client.monitor.crt
      key_file: /etc/prometheus/kvs/client.monitor.key
    # The --http addresses of all view leaders and servers, in lines like "- targets: [HOST:PORT]".
    file_sd_configs:
      - files: [/etc/prometheus/kvs/daemons.yml]

  # The members of kvs-etcd.service.
  - job_name: view-store
    file_sd_configs:
      - files: [/etc/prometheus/kvs/etcd.yml]

# Scrapes a kvs cluster that has certificates. See "Monitoring" in docs/operating.md.
global:
  scrape_interval: 15s
  scrape_timeout: 10s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # One job for each cluster. Its name must contain "kvs".
  - job_name: kvs
    scheme: https
    tls_config:
      ca_file: /etc/prometheus/kvs/ca.crt
      # From `kvs-client cert create-client monitor`.
      cert_file: /etc/prometheus/kvs/client.monitor.crt
      key_file: /etc/prometheus/kvs/client.monitor.key
    static_configs:
      # The --http addresses of all view leaders and servers.
      - targets:
          - db1.example.com:7480
          - db1.example.com:7481
          - db2.example.com:7481
          - db3.example.com:7481

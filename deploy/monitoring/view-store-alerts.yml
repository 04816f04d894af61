# For the etcd of docs/systemd.md. kvs itself reports only the loss of its quorum.
groups:
  - name: kvs-view-store
    rules:
      - alert: KvsViewStoreMemberDown
        expr: up{job="view-store"} == 0 or etcd_server_has_leader{job="view-store"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The member {{ $labels.instance }} of the view's etcd is down or cut off.
          description: >-
            The loss of another machine would stop reads and writes. Read
            `journalctl -u kvs-etcd`, and see "Replace a disk or a machine" in docs/systemd.md.

# Generated from k8s/chart: cargo xtask fix.
# Grafana's sidecar loads every ConfigMap with this label. Without it, paste the JSON into "Import".
apiVersion: v1
kind: ConfigMap
metadata:
  name: ringfort-dashboard
  labels:
    grafana_dashboard: "1"
data:
  ringfort.json: |
    {
      "title": "Ringfort",
      "uid": "ringfort",
      "schemaVersion": 39,
      "refresh": "10s",
      "time": { "from": "now-1h", "to": "now" },
      "templating": {
        "list": [
          { "name": "source", "type": "datasource", "query": "prometheus" },
          { "name": "store", "type": "query", "datasource": { "uid": "${source}" }, "refresh": 2,
            "query": "label_values(ringfort_build_info, ringfort_dev_store)" }
        ]
      },
      "panels": [
        { "title": "Commands a second, by pod", "type": "timeseries",
          "datasource": { "uid": "${source}" }, "gridPos": { "x": 0, "y": 0, "w": 12, "h": 8 },
          "targets": [{ "legendFormat": "{{pod}}",
            "expr": "rate(ringfort_commands_total{ringfort_dev_store=\"$store\"}[1m])" }] },
        { "title": "Writes a second, by shard", "type": "timeseries",
          "datasource": { "uid": "${source}" }, "gridPos": { "x": 12, "y": 0, "w": 12, "h": 8 },
          "targets": [{ "legendFormat": "shard {{shard}}",
            "expr": "max by (shard) (rate(ringfort_writes_applied_total{ringfort_dev_store=\"$store\"}[1m]))" }] },
        { "title": "Data, by shard", "type": "timeseries",
          "datasource": { "uid": "${source}" }, "gridPos": { "x": 0, "y": 8, "w": 12, "h": 8 },
          "fieldConfig": { "defaults": { "unit": "bytes" }, "overrides": [] },
          "targets": [{ "legendFormat": "shard {{shard}}",
            "expr": "max by (shard) (ringfort_memory_used_bytes{ringfort_dev_store=\"$store\"})" }] },
        { "title": "Replication lag, in log entries", "type": "timeseries",
          "datasource": { "uid": "${source}" }, "gridPos": { "x": 12, "y": 8, "w": 12, "h": 8 },
          "targets": [{ "legendFormat": "{{pod}}",
            "expr": "ringfort_raft_lag_entries{ringfort_dev_store=\"$store\"} or on (namespace, pod) (max by (namespace, ringfort_dev_store, shard) (ringfort_raft_committed_index{ringfort_dev_store=\"$store\"}) - on (namespace, ringfort_dev_store, shard) group_right ringfort_raft_applied_index)" }] },
        { "title": "Leaders", "type": "timeseries",
          "datasource": { "uid": "${source}" }, "gridPos": { "x": 0, "y": 16, "w": 12, "h": 8 },
          "targets": [{ "legendFormat": "{{pod}}",
            "expr": "ringfort_raft_is_leader{ringfort_dev_store=\"$store\"} == 1" }] },
        { "title": "Slots still to be moved", "type": "timeseries",
          "datasource": { "uid": "${source}" }, "gridPos": { "x": 12, "y": 16, "w": 12, "h": 8 },
          "targets": [{ "legendFormat": "slots",
            "expr": "max(ringfort_migration_slots{ringfort_dev_store=\"$store\"} - ringfort_migration_slots_done)" }] },
        { "title": "Commands a second, by range of slots", "type": "timeseries",
          "datasource": { "uid": "${source}" }, "gridPos": { "x": 0, "y": 24, "w": 24, "h": 8 },
          "targets": [{ "legendFormat": "slots {{slots}}",
            "expr": "sum by (slots) (rate(ringfort_slots_commands_total{ringfort_dev_store=\"$store\"}[1m]))" }] },
        { "title": "Transactions across shards, as a share of commands", "type": "timeseries",
          "datasource": { "uid": "${source}" }, "gridPos": { "x": 0, "y": 32, "w": 12, "h": 8 },
          "fieldConfig": { "defaults": { "unit": "percentunit" }, "overrides": [] },
          "targets": [{ "legendFormat": "share",
            "expr": "sum(rate(ringfort_cross_shard_transactions_total{ringfort_dev_store=\"$store\"}[1m])) / sum(rate(ringfort_commands_total{ringfort_dev_store=\"$store\"}[1m]))" }] },
        { "title": "Transactions across shards: p99", "type": "timeseries",
          "datasource": { "uid": "${source}" }, "gridPos": { "x": 12, "y": 32, "w": 12, "h": 8 },
          "fieldConfig": { "defaults": { "unit": "s" }, "overrides": [] },
          "targets": [{ "legendFormat": "latency",
            "expr": "histogram_quantile(0.99, sum by (le) (rate(ringfort_cross_shard_transaction_duration_seconds_bucket{ringfort_dev_store=\"$store\"}[1m])))" },
            { "legendFormat": "wait for a lock",
            "expr": "histogram_quantile(0.99, sum by (le) (rate(ringfort_cross_shard_lock_wait_seconds_bucket{ringfort_dev_store=\"$store\"}[1m])))" }] },
        { "title": "Lock waits and aborted batches a second", "type": "timeseries",
          "datasource": { "uid": "${source}" }, "gridPos": { "x": 0, "y": 40, "w": 12, "h": 8 },
          "targets": [{ "legendFormat": "lock waits",
            "expr": "sum(rate(ringfort_cross_shard_lock_wait_seconds_count{ringfort_dev_store=\"$store\"}[1m]))" },
            { "legendFormat": "aborted batches",
            "expr": "sum(rate(ringfort_cross_shard_batches_aborted_total{ringfort_dev_store=\"$store\"}[1m]))" }] },
        { "title": "Batches in doubt, by shard", "type": "timeseries",
          "datasource": { "uid": "${source}" }, "gridPos": { "x": 12, "y": 40, "w": 12, "h": 8 },
          "targets": [{ "legendFormat": "shard {{shard}}",
            "expr": "ringfort_cross_shard_batches_in_doubt{ringfort_dev_store=\"$store\"} and ringfort_raft_is_leader == 1" }] }
      ]
    }

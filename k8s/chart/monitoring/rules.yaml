groups:
  - name: ringfort
    rules:
      - alert: RingfortShardWithoutLeader
        expr: max by (namespace, ringfort_dev_store, shard) (ringfort_raft_has_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: Shard {{ $labels.shard }} of {{ $labels.ringfort_dev_store }} has no leader
          description: >-
            Its keys can be neither read nor written: no majority of its replicas runs, or they cannot reach
            each other. Check: kubectl get pods -l group=shard-{{ $labels.shard }}
      # A dead node reports nothing, so a shard without any running replica has no series above.
      - alert: RingfortShardMissing
        expr: >-
          max by (namespace, ringfort_dev_store) (ringfort_shards)
          - count by (namespace, ringfort_dev_store)
          (count by (namespace, ringfort_dev_store, shard) (ringfort_raft_has_leader)) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No replica of {{ $value }} shard(s) of {{ $labels.ringfort_dev_store }} runs
          description: >-
            Their keys can be neither read nor written. Check:
            kubectl get pods -l ringfort.dev/store={{ $labels.ringfort_dev_store }}
      # Pods that are scraped, none of which reports for a shard: all are down, or load their data.
      - alert: RingfortStoreDown
        expr: >-
          count by (namespace, ringfort_dev_store) (up{ringfort_dev_store!=""})
          unless count by (namespace, ringfort_dev_store) (ringfort_raft_has_leader)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: No node of {{ $labels.ringfort_dev_store }} serves
          description: >-
            Check: kubectl describe kvs {{ $labels.ringfort_dev_store }}
      - alert: RingfortNodeDown
        expr: up{ringfort_dev_store!=""} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Pod {{ $labels.pod }} does not answer
          description: >-
            Its shard tolerates fewer failures meanwhile. Check: kubectl describe pod {{ $labels.pod }}
      # A replica that has left reports nothing, and nothing tries to scrape it.
      - alert: RingfortReplicasMissing
        expr: >-
          max by (namespace, ringfort_dev_store, shard) (ringfort_replicas_wanted)
          - count by (namespace, ringfort_dev_store, shard) (ringfort_raft_has_leader == 1) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Shard {{ $labels.shard }} of {{ $labels.ringfort_dev_store }} lacks {{ $value }} replica(s)
          description: It tolerates fewer failures meanwhile. ringfort admin status says what the cluster waits for.
      - alert: RingfortCertificateExpires
        expr: ringfort_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The certificate of pod {{ $labels.pod }} expires in {{ $value | humanizeDuration }}
          description: The nodes then refuse each other. Check whatever renews it.
      - alert: RingfortReplicaLags
        # Older nodes do not have the first metric.
        expr: >-
          (ringfort_raft_lag_entries or on (namespace, pod)
          (max by (namespace, ringfort_dev_store, shard) (ringfort_raft_committed_index)
          - on (namespace, ringfort_dev_store, shard) group_right ringfort_raft_applied_index)) > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Pod {{ $labels.pod }} is {{ $value }} entries behind
          description: The shard tolerates fewer failures meanwhile. Check the pod's disk and CPU.
      - alert: RingfortReplicaDiffers
        expr: ringfort_replica_differs == 1
        labels: { severity: critical }
        annotations:
          summary: The data of pod {{ $labels.pod }} differ from those of the other replicas
          description: >-
            This is a bug in Ringfort or a hardware fault. ringfort admin status shows the difference.
            Please report it with the logs of the shard's pods.
      - alert: RingfortReplicaNotCompared
        expr: ringfort_replica_comparison_age_seconds > 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The data of pod {{ $labels.pod }} were not compared for {{ $value | humanizeDuration }}
          description: A difference from the other replicas would go unnoticed. Check the log of the shard's leader.
      - alert: RingfortClockWrong
        expr: abs(ringfort_clock_offset_seconds) > 0 or ringfort_log_time_ahead_seconds > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: A clock of pod {{ $labels.pod }} is wrong by {{ $value }} seconds
          description: One wrong clock has no effect, but a second one would. ringfort admin status says more.
      - alert: RingfortDiskHangs
        expr: ringfort_disk_hangs == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The disk of pod {{ $labels.pod }} hangs
          description: The shard continues without this replica, and tolerates fewer failures. Check the volume.
      - alert: RingfortPodDegraded
        expr: ringfort_health_degraded{reason!="distance"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Pod {{ $labels.pod }} is much slower than the other replicas of its shard ({{ $labels.reason }})
          description: It has handed over its shard, and would slow it down if another replica failed. ringfort admin status has the measurement.
      - alert: RingfortLinkBroken
        expr: ringfort_link_relayed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The link from pod {{ $labels.pod }} to {{ $labels.peer }} is broken or slow
          description: A third pod carries its traffic. Check the network between their machines, and the network policies.
      - alert: RingfortDiskLow
        expr: ringfort_disk_low == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The volume of pod {{ $labels.pod }} is too small for its data to grow much
          description: Writes that add data will be refused. Raise storage.size, add shards, or delete keys.
      - alert: RingfortDiskFull
        expr: max_over_time(ringfort_disk_full[1m]) == 1
        labels: { severity: critical }
        annotations:
          summary: The volume of pod {{ $labels.pod }} is nearly full
          description: >-
            Unless most replicas of its shard have room, writes that add data are refused. Raise storage.size, or
            delete keys.
      - alert: RingfortWrongDataFolder
        expr: ringfort_foreign_nodes > 0
        labels: { severity: critical }
        annotations:
          summary: Pod {{ $labels.pod }} meets nodes of another cluster of the same name
          description: One of the two was formed anew on empty volumes. Give every pod its own volume back.
      # A follower that lags may still have batches that are finished.
      - alert: RingfortKeysLocked
        expr: ringfort_cross_shard_batches_in_doubt > 0 and ringfort_raft_is_leader == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Transactions keep keys of shard {{ $labels.shard }} of {{ $labels.ringfort_dev_store }} locked
          description: >-
            They wait for another shard, which has no leader or cannot be reached. ringfort admin status names
            that shard and the keys.
      # A backup with a schedule changes the time a few times a day, and a continuous one all the time.
      - alert: RingfortBackupLate
        expr: >-
          (time() - max by (namespace, ringfort_dev_store, shard) (ringfort_archived_until_seconds)) > 600
          and max by (namespace, ringfort_dev_store, shard)
          (changes(ringfort_archived_until_seconds[1d])) > 100
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: >-
            Writes to shard {{ $labels.shard }} of {{ $labels.ringfort_dev_store }} have not been backed up for
            {{ $value | humanizeDuration }}
          description: >-
            They would be lost with the cluster. The condition BackedUp says why:
            kubectl describe kvs {{ $labels.ringfort_dev_store }}
      - alert: RingfortTopologyNotHeard
        expr: ringfort_topology_heard == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Pod {{ $labels.pod }} has not received the cluster's topology since it started
          description: It may redirect clients to the wrong shard. Shard 0 has no leader or cannot be reached.
      - alert: RingfortMigrationStands
        expr: ringfort_migration_slots > 0 and delta(ringfort_migration_slots_done[10m]) == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Slots of {{ $labels.ringfort_dev_store }} have stopped moving
          description: kubectl describe kvs shows what the migration is waiting for. No data are lost.
      - alert: RingfortForeignWrites
        expr: increase(ringfort_slots_foreign_writes_total[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: Pod {{ $labels.pod }} rejected writes that belong to another shard
          description: This is a bug in Ringfort. Please report it with the pod's log.

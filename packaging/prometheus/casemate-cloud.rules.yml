# Alerts on the front ends of the cloud. A `page` needs action now, a `ticket` within days. See docs/operate/monitoring.md.
# Generated from crates/cloud/health/src/table.
groups:
  - name: casemate-cloud
    rules:
      # A job without a target has no `up` series, and a target that is another service is up without these metrics.
      - alert: CasemateCloudDown
        expr: up{job="casemate-cloud"} == 0 or absent(up{job="casemate-cloud"}) or (up{job="casemate-cloud"} unless on (job, instance) casemate_cloud_healthy)
        for: 1m
        labels: {severity: page}
        annotations:
          summary: A front end does not answer, or Prometheus does not scrape it.
          description: Run `casemate-cloud status` on its machine, and see `journalctl -u casemate-cloud` or the pod. If it is healthy, check Prometheus's log, and that each front end is a target of the job "casemate-cloud".
      - alert: CasemateCloudUnavailable
        expr: casemate_cloud_healthy == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: A front end cannot serve KMS.
          description: "`casemate-cloud status` names the cause."
      - alert: CasemateCloudDirectoryLost
        expr: casemate_cloud_finding{id="directory_lost"} > 0
        for: 0s
        labels: {severity: page, id: directory_lost}
        annotations: {summary: "`hsms.directory` is gone, and its HSMs run only from memory.", description: "Put the directory back if it was only moved or unmounted. Otherwise every write is at risk, so stop the front end and the HSMs, and restore the installation. `casemate-cloud status` has the details."}
      - alert: CasemateCloudCredentialsUnreadable
        expr: casemate_cloud_finding{id="credentials_unreadable"} > 0
        for: 5m
        labels: {severity: page, id: credentials_unreadable}
        annotations: {summary: "The front end cannot read its credentials, so it would not start again.", description: "Put the file back from another front end. If none has it, stop this one, and `casemate-cloud status` names the repair. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDatabaseDown
        expr: casemate_cloud_finding{id="database_damaged"} > 0
        for: 1m
        labels: {severity: page, id: database_damaged}
        annotations: {summary: "Parts of the database are corrupt.", description: "Set it aside, and run `casemate-cloud restore database`. PostgreSQL needs an empty database for that. `casemate-cloud status` has the details."}
      - alert: CasemateCloudListenerFails
        expr: casemate_cloud_finding{id="listener_fails"} > 0
        for: 2m
        labels: {severity: page, id: listener_fails}
        annotations: {summary: "The front end cannot connect to its own listener.", description: "Check this machine's address and firewall, and `limits.connections`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudErrors
        expr: casemate_cloud_finding{id="calls_fail"} > 0 or sum by (job) (rate(casemate_cloud_requests_total{code=~"InternalFailure|KMSInternalException|CloudHsmInternalFailureException|InternalError|DependencyTimeoutException|KeyUnavailableException|ServiceUnavailable"}[5m])) / sum by (job) (rate(casemate_cloud_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: page, id: calls_fail}
        annotations: {summary: "More than 5% of calls fail through faults of the service.", description: "Search the front end's log for the error, with `journalctl -u casemate-cloud`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudErrors
        expr: casemate_cloud_finding{id="writes_fail"} > 0
        for: 5m
        labels: {severity: page, id: writes_fail}
        annotations: {summary: "More than 5% of writes fail through faults of the service.", description: "Search the front end's log for the error, with `journalctl -u casemate-cloud`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudFrontEndMissing
        expr: casemate_cloud_finding{id="front_end_missing"} > 0
        for: 5m
        labels: {severity: ticket, id: front_end_missing}
        annotations: {summary: "The front end on another machine hangs, was killed, or cannot reach the database.", description: "Run `casemate-cloud status` on its machine. If it cannot reach the database, repair the network, because a restart would empty its caches. Otherwise restart it, or start another in its place. If you have removed it for good, run `casemate-cloud installation forget-standbys`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudSettingsDiffer
        expr: casemate_cloud_finding{id="settings_differ"} > 0
        for: 30m
        labels: {severity: ticket, id: settings_differ}
        annotations: {summary: "The front ends differ in a shared setting.", description: "Set the same value in each cloud.toml, and restart those front ends. `casemate-cloud status` has the details."}
      - alert: CasemateCloudCacheOverflows
        expr: casemate_cloud_cache_overflows == 1 and on (job, instance) (casemate_cloud_finding{id="cache_overflows"} > 0) or on (job, instance) (casemate_cloud_finding{id="cache_overflows"} > 0)
        for: 15m
        labels: {severity: ticket, id: cache_overflows}
        annotations: {summary: "Not all records fit in the cache, so some fail while the database is down.", description: "Raise `limits.preload_mib`, and restart the front end. `casemate-cloud status` has the details."}
      - alert: CasemateCloudCredentialsUnsealed
        expr: casemate_cloud_finding{id="credentials_unsealed"} > 0
        for: 1h
        labels: {severity: ticket, id: credentials_unsealed}
        annotations: {summary: "The credentials are in plaintext, although this host has a sealing key.", description: "Run `casemate-cloud installation seal` as root. `casemate-cloud status` has the details."}
      - alert: CasemateCloudRotationUnfinished
        expr: casemate_cloud_finding{id="restart_needed"} > 0
        for: 1h
        labels: {severity: ticket, id: restart_needed}
        annotations: {summary: "The credentials file has a new CA or recovery key, but this front end uses the former one.", description: "Give the file to every front end, and restart each, for example with `systemctl restart casemate-cloud`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudRotationUnfinished
        expr: casemate_cloud_finding{id="rotation_unfinished"} > 0
        for: 1h
        labels: {severity: ticket, id: rotation_unfinished}
        annotations: {summary: "A rotation of the credentials is unfinished, so the old ones may still work.", description: "Unless it is running, run `casemate-cloud rotate credentials --resume`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDiskLow
        expr: casemate_cloud_disk_free_bytes / casemate_cloud_disk_size_bytes < 0.1 and on (job, instance) (casemate_cloud_finding{id="disk_low"} > 0) or on (job, instance) (casemate_cloud_finding{id="disk_low"} > 0)
        for: 10m
        labels: {severity: ticket, id: disk_low}
        annotations: {summary: "The front end's or an HSM's disk has only a tenth free.", description: "Free or enlarge it. With a full disk, HSMs and SQLite reject writes. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDiskFault
        expr: casemate_cloud_finding{id="disk_fault"} > 0
        for: 1m
        labels: {severity: page, id: disk_fault}
        annotations: {summary: "The disk of a machine has a fault.", description: "Free or repair the disk, and reboot that machine. If that fails, replace the machine, and run `ansible-playbook -i inventory.yml ansible/install.yml` on the operator's machine. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDatabaseDown
        expr: casemate_cloud_finding{id="machines_lost"} > 0
        for: 1m
        labels: {severity: page, id: machines_lost}
        annotations: {summary: "Too few machines answer to elect the database's primary.", description: "Check the network to the other machines, which may be serving without this one. If they are down, start them and their etcd. If they are lost for good, list new ones in the inventory, and run `ansible-playbook -i inventory.yml ansible/recover.yml` on the operator's machine. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDatabaseDown
        expr: casemate_cloud_finding{id="no_primary"} > 0
        for: 1m
        labels: {severity: page, id: no_primary}
        annotations: {summary: "The database has no primary.", description: "Make sure that every machine and its Patroni run and reach each other. Patroni then elects a primary within a minute. `casemate-cloud status` has the details."}
      - alert: CasemateCloudNoFailover
        expr: casemate_cloud_finding{id="etcd_no_majority"} > 0
        for: 2m
        labels: {severity: page, id: etcd_no_majority}
        annotations: {summary: "etcd has no majority, so the loss of any machine would stop the database.", description: "Run `systemctl start etcd` on those machines, and restart nothing else until then. If their etcd has lost its data, run `ansible-playbook -i inventory.yml ansible/recover.yml` on the operator's machine. `casemate-cloud status` has the details."}
      - alert: CasemateCloudMachineFault
        expr: casemate_cloud_finding{id="link_broken"} > 0
        for: 5m
        labels: {severity: ticket, id: link_broken}
        annotations: {summary: "The network link between one machine and another is broken.", description: "Repair the routes, the tunnel or the firewall between these machines. Restart neither, because both catch up by themselves. `casemate-cloud status` has the details."}
      - alert: CasemateCloudMachineFault
        expr: casemate_cloud_finding{id="machine_fault"} > 0
        for: 5m
        labels: {severity: ticket, id: machine_fault}
        annotations: {summary: "The machine of a database server has a fault, or is unreachable.", description: "Check the network to it. If the machine itself is at fault, start, rebuild or replace it. `casemate-cloud status` has the details."}
      - alert: CasemateCloudNoFailover
        expr: casemate_cloud_finding{id="failover_paused"} > 0
        for: 30m
        labels: {severity: ticket, id: failover_paused}
        annotations: {summary: "Patroni is paused, and would promote no standby.", description: "Run `patronictl -c /etc/patroni/config.yml resume` as root. `casemate-cloud status` has the details."}
      - alert: CasemateCloudMachineFault
        expr: casemate_cloud_finding{id="address_service_down"} > 0
        for: 5m
        labels: {severity: ticket, id: address_service_down}
        annotations: {summary: "A service that moves the clients' address is not running on this machine.", description: "Run `systemctl start casemate-addresses keepalived` as root. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDatabaseDown
        expr: casemate_cloud_finding{id="database_unreachable"} > 0
        for: 1m
        labels: {severity: page, id: database_unreachable}
        annotations: {summary: "The service cannot reach its database.", description: "Check the database server, its disk and the network to it. The front end reconnects by itself. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDatabaseDown
        expr: casemate_cloud_finding{id="database_full"} > 0
        for: 1m
        labels: {severity: page, id: database_full}
        annotations: {summary: "The database's disk is full.", description: "Free or enlarge it. The front end notices that by itself. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDatabaseDown
        expr: casemate_cloud_finding{id="database_read_only"} > 0
        for: 1m
        labels: {severity: page, id: database_read_only}
        annotations: {summary: "The service cannot write to its database.", description: "Check the database server, its disk and the network to it. The front end reconnects by itself. `casemate-cloud status` has the details."}
      - alert: CasemateCloudStandbyMissing
        expr: casemate_cloud_finding{id="standby_missing"} > 0
        for: 5m
        labels: {severity: ticket, id: standby_missing}
        annotations: {summary: "Not all of the database's known standbys replicate.", description: "Check that the missing standby runs and reaches the primary, and read its log. If you have removed it for good, run `casemate-cloud installation forget-standbys`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudStandbyMissing
        expr: casemate_cloud_finding{id="replication_asynchronous"} > 0
        for: 5m
        labels: {severity: ticket, id: replication_asynchronous}
        annotations: {summary: "Commits wait for no standby, so a failover can lose new keys and revocations.", description: "Set `synchronous_standby_names = 'ANY 1 (*)'` and `synchronous_commit = on` in PostgreSQL, or let its failover manager do so. See \"PostgreSQL\" in the manual. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDatabaseUnverified
        expr: casemate_cloud_finding{id="database_unverified"} > 0
        for: 1h
        labels: {severity: ticket, id: database_unverified}
        annotations: {summary: "The database connection is weak.", description: "Add sslmode=verify-full and sslrootcert to the database URL. `casemate-cloud status` has the details."}
      - alert: CasemateCloudRecordsRefused
        expr: casemate_cloud_finding{id="records_refused"} > 0 or on (job, instance) increase(casemate_cloud_database_refusals_total[1h]) > 0
        for: 0s
        labels: {severity: page, id: records_refused}
        annotations: {summary: "The database has refused records.", description: "Someone else may be writing to the database. Run `casemate-cloud check records`, and see \"Authenticated records\" in the manual. `casemate-cloud status` has the details."}
      - alert: CasemateCloudRecordsUnverified
        expr: casemate_cloud_finding{id="records_unverified"} > 0
        for: 1d
        labels: {severity: ticket, id: records_unverified}
        annotations: {summary: "Records are not authenticated, so a writer of the database can use any key.", description: "Upgrade all front ends, then run `casemate-cloud rotate credentials --new-key /dev/shm/recovery-new.key`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudTableLocked
        expr: casemate_cloud_finding{id="table_locked"} > 0
        for: 5m
        labels: {severity: page, id: table_locked}
        annotations: {summary: "Another session has locked a table of the database.", description: "The calls that need the table fail until that session ends its transaction. `pg_locks` names the session. `REINDEX` and `CREATE INDEX` take no such lock with `CONCURRENTLY`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudConnectionsRefused
        expr: casemate_cloud_finding{id="connections_refused"} > 0
        for: 5m
        labels: {severity: ticket, id: connections_refused}
        annotations: {summary: "The database refuses further connections, so calls wait for the open ones.", description: "Raise the limit that is reached, or lower `pool_size` in the database URL. See \"PostgreSQL\" in the manual. `casemate-cloud status` has the details."}
      - alert: CasemateCloudHsmDown
        expr: casemate_cloud_service_cluster_hsms_healthy < casemate_cloud_service_cluster_hsms_wanted and on (job, instance) (casemate_cloud_finding{id="hsms_failed"} > 0) or on (job, instance) (casemate_cloud_finding{id="hsms_failed"} > 0)
        for: 5m
        labels: {severity: ticket, id: hsms_failed}
        annotations: {summary: "A service cluster has HSMs in the error state.", description: "Check their hardware, and restart them, which repeats their self-tests. `casemate-cloud status` has the details."}
      - alert: CasemateCloudNoMajority
        expr: casemate_cloud_service_cluster_majority == 0 and on (job, instance) (casemate_cloud_finding{id="no_majority"} > 0 or on (job, instance) casemate_cloud_service_cluster_majority == 0) or on (job, instance) (casemate_cloud_finding{id="no_majority"} > 0 or on (job, instance) casemate_cloud_service_cluster_majority == 0)
        for: 1m
        labels: {severity: page, id: no_majority}
        annotations: {summary: "The service cluster of some keys has no majority within reach.", description: "Check the network to the HSMs, and bring back those that are down, with their disks; the reconciler starts those that have stopped. If most disks are lost, stop the front ends and run `casemate-cloud cluster recover`, which restores the cluster. `casemate-cloud status` has the details."}
      - alert: CasemateCloudHsmDown
        expr: casemate_cloud_service_cluster_hsms_healthy < casemate_cloud_service_cluster_hsms_wanted and on (job, instance) (casemate_cloud_finding{id="cluster_not_set_up"} > 0) or on (job, instance) (casemate_cloud_finding{id="cluster_not_set_up"} > 0)
        for: 5m
        labels: {severity: ticket, id: cluster_not_set_up}
        annotations: {summary: "The service cluster that was added last is not set up yet.", description: "Wait, or fix the cause. `casemate-cloud status` has the details."}
      - alert: CasemateCloudHsmDown
        expr: casemate_cloud_service_cluster_hsms_healthy < casemate_cloud_service_cluster_hsms_wanted and on (job, instance) (casemate_cloud_finding{id="hsm_down"} > 0) or on (job, instance) (casemate_cloud_finding{id="hsm_down"} > 0)
        for: 5m
        labels: {severity: ticket, id: hsm_down}
        annotations: {summary: "A service cluster has too few healthy HSMs within reach.", description: "The reconciler restarts or replaces those that have failed. If this lasts, fix the cause, which can also be the network to them. `casemate-cloud status` has the details."}
      - alert: CasemateCloudHsmDown
        expr: casemate_cloud_finding{id="network_changed"} > 0
        for: 5m
        labels: {severity: ticket, id: network_changed}
        annotations: {summary: "A service cluster has HSMs outside `hsms.network`, at their former addresses.", description: "Put the former block back into `hsms.network`, and restart the front ends. Another block needs a move to another host, or, before the first key, a new installation in empty directories. `casemate-cloud status` has the details."}
      - alert: CasemateCloudClusterLostWrites
        expr: casemate_cloud_finding{id="credentials_outdated"} > 0
        for: 1m
        labels: {severity: page, id: credentials_outdated}
        annotations: {summary: "The credentials are older than those in the backup store.", description: "Give every front end the newest credentials.json. If none has it, stop them and run `casemate-cloud restore merge` with the newest recovery key too. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDatabaseLostWrites
        expr: casemate_cloud_finding{id="database_lost_writes"} > 0
        for: 0s
        labels: {severity: page, id: database_lost_writes}
        annotations: {summary: "The database has lost writes.", description: "If it was rolled back or has failed over, run `casemate-cloud restore merge`. If a clone of this installation made those writes, stop the clone and discard them with `casemate-cloud restore accept-loss`, because a merge would repeat its changes here. `casemate-cloud restore merge --dry-run` lists them. `casemate-cloud status` has the details."}
      - alert: CasemateCloudClusterLostWrites
        expr: casemate_cloud_finding{id="cluster_lost_writes"} > 0
        for: 0s
        labels: {severity: page, id: cluster_lost_writes}
        annotations: {summary: "A cluster has lost writes.", description: "If it was rolled back or has failed over, run `casemate-cloud restore merge`. If a clone of this installation made those writes, stop the clone and discard them with `casemate-cloud restore accept-loss`, because a merge would repeat its changes here. `casemate-cloud restore merge --dry-run` lists them. `casemate-cloud status` has the details."}
      - alert: CasemateCloudMergeIncomplete
        expr: casemate_cloud_finding{id="merge_conflicts"} > 0
        for: 0s
        labels: {severity: ticket, id: merge_conflicts}
        annotations: {summary: "A merge has left conflicts: some undecided.", description: "Revoked access may be allowed. List them with `casemate-cloud restore conflicts`, and decide each with its account's owner. `casemate-cloud status` has the details."}
      - alert: CasemateCloudMergeIncomplete
        expr: casemate_cloud_finding{id="merge_leftover"} > 0
        for: 0s
        labels: {severity: ticket, id: merge_leftover}
        annotations: {summary: "A killed merge has left a temporary HSM, which may hold every key.", description: "Remove it, and repeat the merge. `casemate-cloud status` has the details."}
      - alert: CasemateCloudMergeIncomplete
        expr: casemate_cloud_finding{id="history_unexplained"} > 0
        for: 1h
        labels: {severity: ticket, id: history_unexplained}
        annotations: {summary: "The database may lack writes of the store's generation of an earlier release.", description: "Retention keeps it. If you have merged or discarded it before the upgrade, give it up. Otherwise reopen it, and see `casemate-cloud restore merge --dry-run`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudClusterRestored
        expr: casemate_cloud_finding{id="restored_with_losses"} > 0
        for: 0s
        labels: {severity: ticket, id: restored_with_losses}
        annotations: {summary: "A cluster was restored from a copy of a time before its last writes.", description: "Run `casemate-cloud check keys` and tell the owners of what is missing. Then run `casemate-cloud cluster recoveries acknowledge`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudClusterRestored
        expr: casemate_cloud_finding{id="restored"} > 0
        for: 0s
        labels: {severity: ticket, id: restored}
        annotations: {summary: "A cluster was restored from a copy of an earlier time.", description: "Run `casemate-cloud check keys` and tell the owners of what is missing. Then run `casemate-cloud cluster recoveries acknowledge`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudNoReconciler
        expr: casemate_cloud_finding{id="no_reconciler"} > 0
        for: 2m
        labels: {severity: page, id: no_reconciler}
        annotations: {summary: "No front end runs the reconciler.", description: "Start a front end. Until then, no HSM is restarted or replaced. `casemate-cloud status` has the details."}
      - alert: CasemateCloudMaintenanceStuck
        expr: casemate_cloud_finding{id="maintenance_stuck"} > 0
        for: 1m
        labels: {severity: page, id: maintenance_stuck}
        annotations: {summary: "Maintenance of a cluster is stuck.", description: "Restart this front end. `casemate-cloud status` has the details."}
      - alert: CasemateCloudMaintenanceFails
        expr: casemate_cloud_reconciler_failing_jobs > 0 and on (job, instance) (casemate_cloud_finding{id="maintenance_fails"} > 0) or on (job, instance) (casemate_cloud_finding{id="maintenance_fails"} > 0)
        for: 10m
        labels: {severity: ticket, id: maintenance_fails}
        annotations: {summary: "Maintenance of a cluster fails.", description: "Fix the cause; the step is retried. `casemate-cloud status` has the details."}
      - alert: CasemateCloudMaintenanceBlocked
        expr: casemate_cloud_reconciler_blocked_clusters{owner="provider"} > 0 and on (job, instance) (casemate_cloud_finding{id="service_blocked"} > 0) or on (job, instance) (casemate_cloud_finding{id="service_blocked"} > 0)
        for: 5m
        labels: {severity: ticket, id: service_blocked}
        annotations: {summary: "Maintenance of a service cluster is blocked.", description: "The repair depends on the cause. `casemate-cloud status` has the details."}
      - alert: CasemateCloudMaintenanceBlocked
        expr: casemate_cloud_reconciler_blocked_clusters > 0 and on (job, instance) (casemate_cloud_finding{id="maintenance_blocked"} > 0) or on (job, instance) (casemate_cloud_finding{id="maintenance_blocked"} > 0)
        for: 5m
        labels: {severity: ticket, id: maintenance_blocked}
        annotations: {summary: "Maintenance of a cluster is blocked.", description: "The repair depends on the cause. `casemate-cloud status` has the details."}
      - alert: CasemateCloudMaintenanceBlocked
        expr: casemate_cloud_finding{id="recipient_stuck"} > 0
        for: 5m
        labels: {severity: ticket, id: recipient_stuck}
        annotations: {summary: "A cluster still encrypts its backups for a former key.", description: "Name the current key on the pool's hosts. `casemate-cloud status` has the details."}
      - alert: CasemateCloudZoneExposed
        expr: casemate_cloud_zone_exposed_clusters > 0 and on (job, instance) (casemate_cloud_finding{id="zone_exposed"} > 0) or on (job, instance) (casemate_cloud_finding{id="zone_exposed"} > 0)
        for: 30m
        labels: {severity: ticket, id: zone_exposed}
        annotations: {summary: "A cluster would not survive the loss of a zone.", description: "The repair depends on the cause. `casemate-cloud status` has the details."}
      - alert: CasemateCloudUnknownHsms
        expr: casemate_cloud_finding{id="unknown_hsms"} > 0
        for: 10m
        labels: {severity: ticket, id: unknown_hsms}
        annotations: {summary: "The database does not know some HSMs.", description: "Restore a newer database, or go on with `casemate-cloud cluster adopt`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudClockAlarm
        expr: casemate_cloud_finding{id="time_jumped"} > 0
        for: 1m
        labels: {severity: ticket, id: time_jumped}
        annotations: {summary: "Deletions are paused after a long stop or a jump of the clocks.", description: "If the date and time are right, run `casemate-cloud deletions resume`. Otherwise correct the clocks, because that command lets imported material and backups expire. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDeletionsSuspended
        expr: casemate_cloud_finding{id="deletions_suspended"} > 0
        for: 1h
        labels: {severity: ticket, id: deletions_suspended}
        annotations: {summary: "Deletions are suspended.", description: "Review the cause, then run `casemate-cloud deletions resume`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudHostUnusable
        expr: casemate_cloud_pool_hosts{state="unusable"} > 0 and on (job, instance) (casemate_cloud_finding{id="host_fault"} > 0) or on (job, instance) (casemate_cloud_finding{id="host_fault"} > 0)
        for: 10m
        labels: {severity: ticket, id: host_fault}
        annotations: {summary: "The host of an HSM or a spare has a fault, or is unreachable.", description: "Repair it, or the network to it. If it is gone for good, replace it in `pool.hosts`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudNoSpareHost
        expr: sum without (zone) (casemate_cloud_pool_free_hosts) == 0 and on (job, instance) (casemate_cloud_finding{id="no_spare_host"} > 0) or on (job, instance) (casemate_cloud_finding{id="no_spare_host"} > 0)
        for: 30m
        labels: {severity: ticket, id: no_spare_host}
        annotations: {summary: "The pool has no free host, so none that fails can be replaced.", description: "Add one to `pool.hosts`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudPoolKeyFault
        expr: casemate_cloud_finding{id="pool_key_unset"} > 0
        for: 1h
        labels: {severity: ticket, id: pool_key_unset}
        annotations: {summary: "The pool has no pool key, so a thief of the credentials can take the keys.", description: "Give the hosts one, and set `pool.key_sha256`: see \"The pool key\" in the manual. `casemate-cloud status` has the details."}
      - alert: CasemateCloudPoolKeyFault
        expr: casemate_cloud_finding{id="host_pool_key"} > 0
        for: 1h
        labels: {severity: ticket, id: host_pool_key}
        annotations: {summary: "The host of an HSM or a spare has no pool key, or another one, so it does not guard its keys, or cannot join.", description: "Give it the pool's /etc/casemate/pool.key, and restart it. If the hosts have a new key, correct `pool.key_sha256` instead. `casemate-cloud status` has the details."}
      - alert: CasemateCloudPoolKeyFault
        expr: casemate_cloud_finding{id="host_names_retired_key"} > 0
        for: 1h
        labels: {severity: ticket, id: host_names_retired_key}
        annotations: {summary: "The host of an HSM or a spare still accepts a retired recovery key.", description: "Name only the current recovery key in its /etc/casemate/pool/recipients. `casemate-cloud status` has the details."}
      - alert: CasemateCloudNetworkFault
        expr: casemate_cloud_pool_network_faults{part="hsm"} > 0 and on (job, instance) (casemate_cloud_finding{id="rules_unconfirmed"} > 0) or on (job, instance) (casemate_cloud_finding{id="rules_unconfirmed"} > 0)
        for: 5m
        labels: {severity: ticket, id: rules_unconfirmed}
        annotations: {summary: "An HSM does not have its current network settings.", description: "Fix the cause. They are sent again until it has them. `casemate-cloud status` has the details."}
      - alert: CasemateCloudNetworkFault
        expr: casemate_cloud_pool_network_faults{part!="hsm"} > 0 and on (job, instance) (casemate_cloud_finding{id="relay_fault"} > 0) or on (job, instance) (casemate_cloud_finding{id="relay_fault"} > 0)
        for: 5m
        labels: {severity: ticket, id: relay_fault}
        annotations: {summary: "A relay that is in use, or one of its links, has a fault, or is unreachable.", description: "Check the relay's service and the network to it, and that its links are up and have no address. `casemate-cloud status` has the details."}
      - alert: CasemateCloudNetworkFault
        expr: casemate_cloud_pool_network_faults{part!="hsm"} > 0 and on (job, instance) (casemate_cloud_finding{id="idle_relay_fault"} > 0) or on (job, instance) (casemate_cloud_finding{id="idle_relay_fault"} > 0)
        for: 5m
        labels: {severity: ticket, id: idle_relay_fault}
        annotations: {summary: "An unused relay, or one of its links, has a fault, or is unreachable.", description: "Check the relay's service and the network to it, and that its links are up and have no address. `casemate-cloud status` has the details."}
      - alert: CasemateCloudClustersFull
        expr: casemate_cloud_finding{id="clusters_full"} > 0
        for: 1m
        labels: {severity: page, id: clusters_full}
        annotations: {summary: "The service clusters are full, so no key can be created or rotated.", description: "Add a service cluster: raise `hsms.service_clusters` in each cloud.toml, and restart the front ends one by one. A pool needs a free host for each new HSM. `casemate-cloud status` has the details."}
      - alert: CasemateCloudClustersFilling
        expr: casemate_cloud_finding{id="clusters_filling"} > 0
        for: 15m
        labels: {severity: ticket, id: clusters_filling}
        annotations: {summary: "The service clusters are at least 80% full.", description: "Add a service cluster: raise `hsms.service_clusters` in each cloud.toml, and restart the front ends one by one. A pool needs a free host for each new HSM. `casemate-cloud status` has the details."}
      - alert: CasemateCloudRecordsTooLarge
        expr: casemate_cloud_finding{id="records_too_large"} > 0
        for: 15m
        labels: {severity: ticket, id: records_too_large}
        annotations: {summary: "One key's grants, or one account's other records, exceed `limits.on_use_mib`.", description: "Raise `limits.on_use_mib`, and restart the front end. Until then, such grants are read from the database for each call, and a call that needs other such records fails. `casemate-cloud status` has the details."}
      - alert: CasemateCloudCheckOverdue
        expr: casemate_cloud_check_overdue{check="keys"} == 1 and on (job, instance) (casemate_cloud_finding{id="key_check_overdue"} > 0) or on (job, instance) (casemate_cloud_finding{id="key_check_overdue"} > 0)
        for: 15m
        labels: {severity: page, id: key_check_overdue}
        annotations: {summary: "The check of the keys is overdue.", description: "Fix the cause, which `casemate-cloud check keys` shows too. Until then, no backup expires. `casemate-cloud status` has the details."}
      - alert: CasemateCloudKeyMaterialMissing
        expr: casemate_cloud_missing_key_materials{owner="provider"} > 0 and on (job, instance) (casemate_cloud_finding{id="material_missing"} > 0) or on (job, instance) (casemate_cloud_finding{id="material_missing"} > 0)
        for: 0s
        labels: {severity: page, id: material_missing}
        annotations: {summary: "A service cluster lacks some key materials, so their keys fail.", description: "`casemate-cloud check keys` lists them, and `casemate-cloud restore merge` searches the backups. Until then, no backup expires. `casemate-cloud status` has the details."}
      - alert: CasemateCloudKeysDiffer
        expr: casemate_cloud_missing_key_materials{owner="customers"} > 0 and on (job, instance) (casemate_cloud_finding{id="store_material_missing"} > 0) or on (job, instance) (casemate_cloud_finding{id="store_material_missing"} > 0)
        for: 15m
        labels: {severity: ticket, id: store_material_missing}
        annotations: {summary: "A custom key store lacks some key materials, so their keys fail.", description: "Tell the store's owner, who can replicate them from a clone of a backup. Then run `casemate-cloud check keys --acknowledge`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudKeysDiffer
        expr: casemate_cloud_finding{id="material_unknown"} > 0
        for: 15m
        labels: {severity: ticket, id: material_unknown}
        annotations: {summary: "A cluster has some key materials without a record.", description: "The database lost their records, or a front end crashed while it created them. `casemate-cloud restore merge` searches the backups for the records. `casemate-cloud check keys` lists the rest: keep them with --acknowledge, or destroy them with --release. `casemate-cloud status` has the details."}
      - alert: CasemateCloudKeyStoreFails
        expr: casemate_cloud_finding{id="keys_unchecked"} > 0
        for: 1h
        labels: {severity: ticket, id: keys_unchecked}
        annotations: {summary: "The keys of a custom key store cannot be checked.", description: "Its owner must repair this custom key store, or disconnect it. `casemate-cloud status` has the details."}
      - alert: CasemateCloudKeyStoreDown
        expr: casemate_cloud_finding{id="key_store_down"} > 0
        for: 5m
        labels: {severity: page, id: key_store_down}
        annotations: {summary: "The custom key store of a tenant fails, because its HSMs do not answer.", description: "Check the network to the HSMs of its cluster, and bring back those that are down. `casemate-cloud status` has the details."}
      - alert: CasemateCloudKeyStoreFails
        expr: casemate_cloud_finding{id="key_store_fails"} > 0
        for: 15m
        labels: {severity: ticket, id: key_store_fails}
        annotations: {summary: "The custom key store of a tenant fails.", description: "Tell its owner, who must correct the cause. A store that is FAILED must then be disconnected and connected again. `casemate-cloud status` has the details."}
      - alert: CasemateCloudKeyStoreFails
        expr: casemate_cloud_finding{id="key_store_certificate_expired"} > 0
        for: 15m
        labels: {severity: ticket, id: key_store_certificate_expired}
        annotations: {summary: "The cluster certificate of the custom key store of a tenant has expired.", description: "Ask its owner to renew it with `casemate cluster renew-certificate --csr FILE`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudCertificateExpires
        expr: casemate_cloud_finding{id="key_store_certificate_expires"} > 0
        for: 1h
        labels: {severity: ticket, id: key_store_certificate_expires}
        annotations: {summary: "The cluster certificate of the custom key store of a tenant expires soon.", description: "Ask its owner to renew it with `casemate cluster renew-certificate --csr FILE`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudXksProxyFails
        expr: casemate_cloud_finding{id="xks_proxy_fails"} > 0
        for: 15m
        labels: {severity: ticket, id: xks_proxy_fails}
        annotations: {summary: "The XKS proxy of an endpoint fails.", description: "Have its owner repair it, or remove it from `addresses` in `xks_endpoints`. Calls go to the endpoint's other addresses, if it has any. `casemate-cloud status` has the details."}
      - alert: CasemateCloudPendingDeletionCalled
        expr: casemate_cloud_finding{id="pending_deletion_called"} > 0
        for: 0s
        labels: {severity: ticket, id: pending_deletion_called}
        annotations: {summary: "Some keys that wait for deletion were called in the last 24 hours.", description: "Tell their owners, who can cancel the deletion or stop the caller. `casemate-cloud deletions status` lists the keys and their callers. `casemate-cloud status` has the details."}
      - alert: CasemateCloudKeyMaterialExpires
        expr: casemate_cloud_finding{id="material_expires"} > 0
        for: 0s
        labels: {severity: ticket, id: material_expires}
        annotations: {summary: "The imported material of some keys expires within three days.", description: "Tell their owners, who can import it again with a later expiry. `casemate-cloud deletions status` lists the keys. `casemate-cloud status` has the details."}
      - alert: CasemateCloudNoBackupStore
        expr: casemate_cloud_finding{id="no_backup_store"} > 0
        for: 1h
        labels: {severity: ticket, id: no_backup_store}
        annotations: {summary: "There is no backup store, so losing this machine's disks loses all keys.", description: "Set `url` in the `[backup]` table. `casemate-cloud status` has the details."}
      - alert: CasemateCloudSecondWriter
        expr: casemate_cloud_finding{id="second_writer"} > 0
        for: 1m
        labels: {severity: page, id: second_writer}
        annotations: {summary: "Another installation writes to the backup store.", description: "Stop one of the two, or give it a store of its own. Then run `casemate-cloud backup claim` on the other, and merge or discard the stopped one's writes. For tests, make a copy with `casemate-cloud restore copy`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudBackupStoreMoved
        expr: casemate_cloud_finding{id="store_moved"} > 0
        for: 15m
        labels: {severity: page, id: store_moved}
        annotations: {summary: "The backup store has moved, and this installation still uses the former one.", description: "Set `[backup]` to the new store on every front end, and restart them. If this installation was rolled back, a finding then names the writes that it lacks. Nothing is deleted meanwhile. If the move is cancelled or the new store is lost, run `casemate-cloud backup move --give-up`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudBackupStoreMoved
        expr: casemate_cloud_finding{id="store_move_unverified"} > 0
        for: 15m
        labels: {severity: ticket, id: store_move_unverified}
        annotations: {summary: "The backup store has a mark of a move that cannot be verified.", description: "Find out whether another store has later backups, and set `backup.url` to that. Nothing is deleted meanwhile. If there is none, run `casemate-cloud backup move --give-up`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudBackupStoreMoved
        expr: casemate_cloud_finding{id="store_replaced"} > 0
        for: 15m
        labels: {severity: ticket, id: store_replaced}
        annotations: {summary: "The backup store is not the one that this installation has used before.", description: "Mount the former store, or restore its bucket. Nothing is deleted meanwhile. If the former store is lost, or was only an empty mount point, run `casemate-cloud backup move --give-up`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudBackupStoreMoved
        expr: casemate_cloud_finding{id="store_unmarked"} > 0
        for: 15m
        labels: {severity: ticket, id: store_unmarked}
        annotations: {summary: "A former backup store does not name the present one.", description: "Make it reachable, and mark it (see \"Move the backup store\" in the manual), or a rollback or a restore would take it for the current one. Nothing is deleted meanwhile. If it is lost, or was the present server under a name that is gone, or another installation uses it, run `casemate-cloud backup move --give-up`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudBackupBehind
        expr: casemate_cloud_finding{id="backup_fails"} > 0
        for: 5m
        labels: {severity: page, id: backup_fails}
        annotations: {summary: "Backups fail.", description: "Check the backup store, its credentials and the network to it. `casemate-cloud status` has the details."}
      - alert: CasemateCloudBackupBehind
        expr: casemate_cloud_backup_lag_seconds{stream!="customers"} > 300 and on (job, instance) (casemate_cloud_finding{id="backup_behind"} > 0) or on (job, instance) (casemate_cloud_finding{id="backup_behind"} > 0)
        for: 1m
        labels: {severity: page, id: backup_behind}
        annotations: {summary: "The backup of the service's data is more than 5 minutes behind.", description: "Check the backup store, its credentials and the network to it. `casemate-cloud status` has the details."}
      - alert: CasemateCloudBackupBehind
        expr: casemate_cloud_finding{id="backup_lags"} > 0
        for: 15m
        labels: {severity: ticket, id: backup_lags}
        annotations: {summary: "The backup of the service's data is more than 10 s behind.", description: "Check the backup store, its credentials and the network to it. `casemate-cloud status` has the details."}
      - alert: CasemateCloudCustomerBackupBehind
        expr: casemate_cloud_backup_lag_seconds{stream="customers"} and on (job, instance) (casemate_cloud_finding{id="customer_backup_lags"} > 0) or on (job, instance) (casemate_cloud_finding{id="customer_backup_lags"} > 0)
        for: 1h
        labels: {severity: ticket, id: customer_backup_lags}
        annotations: {summary: "The backup of a tenant's cluster is more than 10 s behind.", description: "Check that cluster's HSMs and the store. `casemate-cloud status` has the details."}
      - alert: CasemateCloudClusterWithoutBackup
        expr: casemate_cloud_finding{id="cluster_without_backup"} > 0
        for: 1h
        labels: {severity: ticket, id: cluster_without_backup}
        annotations: {summary: "A tenant's cluster has no backup.", description: "Ask its owner to name a recovery key. `casemate-cloud status` has the details."}
      - alert: CasemateCloudTenantBackupsDamaged
        expr: casemate_cloud_finding{id="tenant_backups_damaged"} > 0
        for: 5m
        labels: {severity: ticket, id: tenant_backups_damaged}
        annotations: {summary: "The database holds damaged backups of an account.", description: "Check the database's disks. Tell the tenant that these backups cannot be restored, and to delete them. The reconciler takes a new backup of their cluster. `casemate-cloud status` has the details."}
      - alert: CasemateCloudCheckOverdue
        expr: casemate_cloud_check_overdue{check="read_back"} == 1 and on (job, instance) (casemate_cloud_finding{id="read_back_overdue"} > 0) or on (job, instance) (casemate_cloud_finding{id="read_back_overdue"} > 0)
        for: 15m
        labels: {severity: page, id: read_back_overdue}
        annotations: {summary: "The read-back of the backup is overdue.", description: "Check the backup store and its disks. Then run `casemate-cloud backup drill`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudBackupDamaged
        expr: casemate_cloud_finding{id="read_back_failed"} > 0 or on (job, instance) casemate_cloud_backup_read_back_failed == 1
        for: 5m
        labels: {severity: ticket, id: read_back_failed}
        annotations: {summary: "The read-back of the backup failed.", description: "Check the backup store and its disks. Then run `casemate-cloud backup drill`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudBackupsErased
        expr: casemate_cloud_finding{id="backups_erased"} > 0
        for: 0s
        labels: {severity: ticket, id: backups_erased}
        annotations: {summary: "The backup store has lost older backups.", description: "Remove what deletes them, such as a lifecycle rule of the bucket. Then run `casemate-cloud backup acknowledge-loss`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudFullBackupOverdue
        expr: casemate_cloud_finding{id="full_backup_overdue"} > 0
        for: 1h
        labels: {severity: ticket, id: full_backup_overdue}
        annotations: {summary: "The full backup of a cluster or the service's data is overdue.", description: "Fix the cause. Until then, a restore needs objects whose lock may end, and deleted keys stay in the store. `casemate-cloud status` has the details."}
      - alert: CasemateCloudRetentionFails
        expr: casemate_cloud_finding{id="retention_fails"} > 0
        for: 1h
        labels: {severity: ticket, id: retention_fails}
        annotations: {summary: "Expired backups stay in the store, and so do the deleted keys in them.", description: "Let the store's credentials delete objects. If the store must keep them, set `backup.retention_days` to its own period, or to 0. `casemate-cloud status` has the details."}
      - alert: CasemateCloudStoreBesideHsms
        expr: casemate_cloud_finding{id="store_beside_hsms"} > 0
        for: 1h
        labels: {severity: ticket, id: store_beside_hsms}
        annotations: {summary: "The backup store is on the HSMs' disk, so one loss or rollback takes both.", description: "If the store belongs on a share, mount that. Otherwise move the backup to another machine: see \"Move the backup store\" in the manual. `casemate-cloud status` has the details."}
      - alert: CasemateCloudRecoveryKeyInStore
        expr: casemate_cloud_finding{id="recovery_key_in_store"} > 0
        for: 5m
        labels: {severity: ticket, id: recovery_key_in_store}
        annotations: {summary: "A recovery key is inside the backup store, and the two together reveal every key.", description: "Move the file offline. If anybody else could read the store or a copy of it, see \"After a leak\" in the manual. `casemate-cloud status` has the details."}
      - alert: CasemateCloudStoreUnlocked
        expr: casemate_cloud_finding{id="store_unlocked"} > 0
        for: 1h
        labels: {severity: ticket, id: store_unlocked}
        annotations: {summary: "The backup or trail store has Object Lock without a default retention, so no upload is locked.", description: "Give the bucket a default retention of at least 30 days. That locks only later uploads, so for the backup store then run `casemate-cloud backup claim`, which uploads full backups. `casemate-cloud status` has the details."}
      - alert: CasemateCloudStoreUnsupported
        expr: casemate_cloud_finding{id="store_unsupported"} > 0
        for: 1h
        labels: {severity: ticket, id: store_unsupported}
        annotations: {summary: "The backup or trail store does not support If-None-Match.", description: "Use an S3 server with conditional writes, or a directory. `casemate-cloud status` has the details."}
      - alert: CasemateCloudRotationUnfinished
        expr: casemate_cloud_finding{id="recovery_key_changing"} > 0
        for: 1h
        labels: {severity: ticket, id: recovery_key_changing}
        annotations: {summary: "The newest backup still needs the former recovery key.", description: "Keep that key, and wait. If this lasts, give every front end the current credentials, and restart it. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDrillNeeded
        expr: casemate_cloud_finding{id="drill_failed"} > 0
        for: 1h
        labels: {severity: ticket, id: drill_failed}
        annotations: {summary: "The last drill failed.", description: "Fix the cause, and repeat `casemate-cloud backup drill`. If the recovery key is lost, rotate it now. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDrillNeeded
        expr: casemate_cloud_finding{id="drill_missing"} > 0
        for: 1d
        labels: {severity: ticket, id: drill_missing}
        annotations: {summary: "No drill has passed with the current recovery key.", description: "Run `casemate-cloud backup drill` with your offline copy of the key. If the key is lost, rotate it now. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDrillNeeded
        expr: casemate_cloud_finding{id="drill_overdue"} > 0
        for: 1d
        labels: {severity: ticket, id: drill_overdue}
        annotations: {summary: "The last drill is more than a year old.", description: "Run `casemate-cloud backup drill` with your offline copy of the key. If the key is lost, rotate it now. `casemate-cloud status` has the details."}
      - alert: CasemateCloudEventLogFails
        expr: casemate_cloud_finding{id="event_log_refuses"} > 0
        for: 1m
        labels: {severity: page, id: event_log_refuses}
        annotations: {summary: "The service cannot write its event log.", description: "Free or enlarge the disk of the events directory. To have old events pruned, ship them to a backup store, or set `event_log.prune_unshipped`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudEventLogFails
        expr: casemate_cloud_finding{id="event_log_fails"} > 0
        for: 1m
        labels: {severity: page, id: event_log_fails}
        annotations: {summary: "The service cannot write its event log.", description: "Free or enlarge the disk of the events directory. To have old events pruned, ship them to a backup store, or set `event_log.prune_unshipped`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudEventsDropped
        expr: casemate_cloud_finding{id="events_dropped"} > 0 unless on (job, instance) increase(casemate_cloud_events_dropped_total[1h]) == 0
        for: 1m
        labels: {severity: ticket, id: events_dropped}
        annotations: {summary: "Some events were dropped since the start.", description: "Tell those who rely on the event log. The history may still have them. `casemate-cloud status` has the details."}
      - alert: CasemateCloudQueueBehind
        expr: casemate_cloud_finding{id="event_relay_fails"} > 0
        for: 15m
        labels: {severity: ticket, id: event_relay_fails}
        annotations: {summary: "Changes do not reach the event log.", description: "Check the database and the disk of the events directory. `casemate-cloud status` has the details."}
      - alert: CasemateCloudTrailBehind
        expr: casemate_cloud_finding{id="trail_behind"} > 0
        for: 15m
        labels: {severity: ticket, id: trail_behind}
        annotations: {summary: "The trail is not up to date.", description: "Check the store that `trail.url` names, and the first service cluster. `casemate-cloud status` has the details."}
      - alert: CasemateCloudEventsDropped
        expr: casemate_cloud_finding{id="trail_incomplete"} > 0
        for: 1m
        labels: {severity: ticket, id: trail_incomplete}
        annotations: {summary: "The trail lacks some events.", description: "Tell those who rely on the trail. The backup store has the events. A restart ends this finding. `casemate-cloud status` has the details."}
      - alert: CasemateCloudEventsNotShipped
        expr: casemate_cloud_finding{id="events_not_archived"} > 0
        for: 15m
        labels: {severity: ticket, id: events_not_archived}
        annotations: {summary: "Events are not archived.", description: "Check the backup store and the disk of the events directory. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDiskLow
        expr: casemate_cloud_finding{id="events_over_limit"} > 0
        for: 1h
        labels: {severity: ticket, id: events_over_limit}
        annotations: {summary: "Events take much space, more than their limit.", description: "Free or enlarge the disk of the events directory. To have old events pruned, ship them to a backup store, or set `event_log.prune_unshipped`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudQueueBehind
        expr: casemate_cloud_finding{id="queue_behind"} > 0
        for: 15m
        labels: {severity: ticket, id: queue_behind}
        annotations: {summary: "Scheduled changes of keys are behind.", description: "Search the front ends' logs for \"KMS maintenance failed\". `casemate-cloud status` has the details."}
      - alert: CasemateCloudCertificateExpires
        expr: casemate_cloud_finding{id="playbook_certificates_expired"} > 0
        for: 1m
        labels: {severity: ticket, id: playbook_certificates_expired}
        annotations: {summary: "The certificates that the playbook issued have expired.", description: "Run `ansible-playbook -i inventory.yml ansible/install.yml` on the operator's machine, which renews the playbook's certificates. `casemate-cloud status` has the details."}
      - alert: CasemateCloudCertificateExpires
        expr: casemate_cloud_certificate_expiry_timestamp_seconds{certificate="api"} and on (job, instance) (casemate_cloud_finding{id="api_certificate_invalid"} > 0) or on (job, instance) (casemate_cloud_finding{id="api_certificate_invalid"} > 0)
        for: 1m
        labels: {severity: page, id: api_certificate_invalid}
        annotations: {summary: "The api certificate is not valid now.", description: "Replace `tls.certificate`, and run `systemctl reload casemate-cloud`. For a generated one, see \"Front ends\" in the manual. `casemate-cloud status` has the details."}
      - alert: CasemateCloudCertificateExpires
        expr: casemate_cloud_certificate_expiry_timestamp_seconds{certificate="api"} and on (job, instance) (casemate_cloud_finding{id="api_certificate_expires"} > 0) or on (job, instance) (casemate_cloud_finding{id="api_certificate_expires"} > 0)
        for: 1m
        labels: {severity: ticket, id: api_certificate_expires}
        annotations: {summary: "The api certificate expires soon.", description: "Replace `tls.certificate`, and run `systemctl reload casemate-cloud`. For a generated one, see \"Front ends\" in the manual. `casemate-cloud status` has the details."}
      - alert: CasemateCloudCertificateLacksName
        expr: casemate_cloud_finding{id="api_certificate_lacks_name"} > 0
        for: 30m
        labels: {severity: ticket, id: api_certificate_lacks_name}
        annotations: {summary: "The api certificate is not valid for a configured name.", description: "Replace it. See \"Front ends\" in the manual. `casemate-cloud status` has the details."}
      - alert: CasemateCloudAuthoritiesDiffer
        expr: casemate_cloud_finding{id="authorities_differ"} > 0
        for: 30m
        labels: {severity: ticket, id: authorities_differ}
        annotations: {summary: "The front ends' certificates have different CAs, so clients may reject some.", description: "Issue them under one CA, or copy api.pem and api-ca.crt from one front end to the others. Then run `systemctl reload casemate-cloud`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudHsmCertificateExpires
        expr: casemate_cloud_certificate_expiry_timestamp_seconds{certificate=~"service-[0-9]+"} - time() < 3 * 86400 and on (job, instance) (casemate_cloud_finding{id="hsm_certificate_expired"} > 0) or on (job, instance) (casemate_cloud_finding{id="hsm_certificate_expired"} > 0)
        for: 5m
        labels: {severity: page, id: hsm_certificate_expired}
        annotations: {summary: "The service cluster's certificate has expired.", description: "Automatic renewal fails; see the log of its HSMs. `casemate-cloud status` has the details."}
      - alert: CasemateCloudHsmCertificateExpires
        expr: casemate_cloud_certificate_expiry_timestamp_seconds{certificate=~"service-[0-9]+"} - time() < 3 * 86400 and on (job, instance) (casemate_cloud_finding{id="hsm_certificate_expires"} > 0) or on (job, instance) (casemate_cloud_finding{id="hsm_certificate_expires"} > 0)
        for: 1h
        labels: {severity: ticket, id: hsm_certificate_expires}
        annotations: {summary: "The service cluster's certificate expires within 3 days.", description: "Automatic renewal fails; see the log of its HSMs. `casemate-cloud status` has the details."}
      - alert: CasemateCloudCertificateExpires
        expr: casemate_cloud_finding{id="certificate_expires"} > 0
        for: 1h
        labels: {severity: ticket, id: certificate_expires}
        annotations: {summary: "The certificate of a server or a CA expires soon, or has expired.", description: "Renew it, or ask its owner to. After you replace a file, restart the front ends. `casemate-cloud status` has the details."}
      - alert: CasemateCloudTrustIgnored
        expr: casemate_cloud_finding{id="trust_ignored"} > 0
        for: 15m
        labels: {severity: ticket, id: trust_ignored}
        annotations: {summary: "Some trust statements for a shared issuer do not name their customer, and admit nobody.", description: "Have the roles' owners correct them, or set `allow_customer_patterns` for the issuer. They are counted every ten minutes. `casemate-cloud status` has the details."}
      - alert: CasemateCloudIssuerFails
        expr: casemate_cloud_finding{id="issuer_fails"} > 0
        for: 10m
        labels: {severity: ticket, id: issuer_fails}
        annotations: {summary: "The keys of an OIDC issuer cannot be loaded.", description: "Check its entry in `oidc_issuers`, and the network to it. Its tokens are refused, unless keys that were loaded within the last hour verify them. `casemate-cloud status` has the details."}
      - alert: CasemateCloudBindingFails
        expr: casemate_cloud_finding{id="binding_fails"} > 0
        for: 15m
        labels: {severity: ticket, id: binding_fails}
        annotations: {summary: "The machine key of a front end or a pool machine is not released by one of its bindings.", description: "Repair the TPM, or the Tang server and the network to it, before that machine boots again. Then run `casemate-cloud installation seal --check` on that machine. `casemate-cloud status` has the details."}
      - alert: CasemateCloudPlaintextSecrets
        expr: casemate_cloud_finding{id="credentials_plaintext"} > 0
        for: 1d
        labels: {severity: ticket, id: credentials_plaintext}
        annotations: {summary: "The credentials are in plaintext on the disk of a front end.", description: "Run `casemate-cloud installation seal` on that machine as root, with --tpm, --tang or --passphrase. If the machine's disks are encrypted, set `disk_encrypted = true` in cloud.toml instead, and restart the front end. `casemate-cloud status` has the details."}
      - alert: CasemateCloudPlaintextSecrets
        expr: casemate_cloud_finding{id="secrets_plaintext"} > 0
        for: 1d
        labels: {severity: ticket, id: secrets_plaintext}
        annotations: {summary: "Secret files are in plaintext on the disk of a front end.", description: "Run `casemate-cloud installation seal` on that machine as root, and replace those secrets. First move a `database` URL with a password into a `database_file`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudPlaintextSecrets
        expr: casemate_cloud_finding{id="secrets_exposed"} > 0
        for: 1d
        labels: {severity: ticket, id: secrets_exposed}
        annotations: {summary: "The disk of a front end held secrets in plaintext that are still in use.", description: "Replace each of these secrets, and revoke the old one. See \"Add a secret\" in the manual, which keeps the new one off the disk. `casemate-cloud status` has the details."}
      - alert: CasemateCloudPlaintextSecrets
        expr: casemate_cloud_finding{id="swap_unencrypted"} > 0
        for: 1d
        labels: {severity: ticket, id: swap_unencrypted}
        annotations: {summary: "The swap of a front end is not encrypted, so secrets in memory can reach a disk.", description: "Run `swapoff -a` and `systemctl mask swap.target` on that machine as root, because systemd also finds swap partitions that /etc/fstab does not list. Or encrypt the swap with a random key in /etc/crypttab. `casemate-cloud status` has the details."}
      - alert: CasemateCloudPlaintextSecrets
        expr: casemate_cloud_finding{id="disk_held_plaintext"} > 0
        for: 1d
        labels: {severity: ticket, id: disk_held_plaintext}
        annotations: {summary: "The disk of a front end held plaintext secrets, which its free blocks may keep.", description: "Move to a new disk that is sealed from the start. See \"Move a cloud\" in the manual, and seal the new host before you restore. Then destroy the old disk, and run `casemate-cloud rotate credentials --new-key /dev/shm/recovery-new.key`. `casemate-cloud status` has the details."}
      - alert: CasemateCloudCredentialsExported
        expr: casemate_cloud_finding{id="credentials_exported"} > 0
        for: 0m
        labels: {severity: ticket, id: credentials_exported}
        annotations: {summary: "The credentials were exported on a front end.", description: "Find out where the copy went, and replace the credentials if it may have leaked. Then pass each export's name to `casemate-cloud installation accept-risk` on that machine as root. `casemate-cloud status` has the details."}
      - alert: CasemateCloudPlaintextSecrets
        expr: casemate_cloud_finding{id="former_passphrase"} > 0
        for: 1d
        labels: {severity: ticket, id: former_passphrase}
        annotations: {summary: "A former passphrase may still open the disk of a front end.", description: "Move to a new disk, and destroy this one and its snapshots: see \"After a leak\" in the manual. If you trust everyone who knew that passphrase, pass the risk's name to `casemate-cloud installation accept-risk` on that machine as root instead. `casemate-cloud status` has the details."}
      - alert: CasemateCloudServiceClusterChanged
        expr: casemate_cloud_finding{id="service_cluster_changed"} > 0
        for: 0m
        labels: {severity: page, id: service_cluster_changed}
        annotations: {summary: "A service cluster has changes that the installation did not make.", description: "Unless they are yours, treat the credentials as leaked: shut the intruder out, and replace the credentials. Accept each difference that is deliberate or dealt with: pass its name to `casemate-cloud cluster adopt` with --accept. `casemate-cloud status` has the details."}
      - alert: CasemateCloudServiceClusterChanged
        expr: casemate_cloud_finding{id="service_admin_refused"} > 0
        for: 1m
        labels: {severity: page, id: service_admin_refused}
        annotations: {summary: "A service cluster refuses the installation's login as its admin.", description: "If you have changed that login, undo the change. Otherwise treat the credentials as leaked: see \"Changes to a service cluster\" in the manual. `casemate-cloud status` has the details."}
      - alert: CasemateCloudServiceClusterUnchecked
        expr: casemate_cloud_finding{id="service_cluster_unchecked"} > 0
        for: 1m
        labels: {severity: ticket, id: service_cluster_unchecked}
        annotations: {summary: "A service cluster cannot be checked for changes, and its log is not exported.", description: "Fix the cause. `casemate-cloud status` has the details."}
      - alert: CasemateCloudDiskFull
        expr: casemate_cloud_finding{id="disk_full"} > 0
        for: 1m
        labels: {severity: page, id: disk_full}
        annotations: {summary: "A disk has no space left.", description: "Free or enlarge it. Do not delete the files of the HSMs or of the database. `casemate-cloud status` has the details."}
      - alert: CasemateCloudOutOfResources
        expr: casemate_cloud_finding{id="out_of_files"} > 0
        for: 1m
        labels: {severity: page, id: out_of_files}
        annotations: {summary: "The front end has run out of open files.", description: "Raise its limit on files (`LimitNOFILE` or `ulimit -n`), and restart it. `casemate-cloud status` has the details."}
      - alert: CasemateCloudOutOfResources
        expr: casemate_cloud_finding{id="out_of_memory"} > 0
        for: 1m
        labels: {severity: page, id: out_of_memory}
        annotations: {summary: "The front end has run out of memory.", description: "Free or add memory, or raise its limit. `limits.preload_mib` bounds its caches. `casemate-cloud status` has the details."}
      - alert: CasemateCloudOutOfResources
        expr: casemate_cloud_finding{id="out_of_threads"} > 0
        for: 1m
        labels: {severity: page, id: out_of_threads}
        annotations: {summary: "The front end cannot start threads.", description: "Raise its limit on tasks (`TasksMax`, `ulimit -u` or the container's), or end the processes that use it up. `casemate-cloud status` has the details."}
      - alert: CasemateCloudClockAlarm
        expr: casemate_cloud_finding{id="clocks_differ"} > 0
        for: 1m
        labels: {severity: page, id: clocks_differ}
        annotations: {summary: "The clock is not trusted.", description: "Correct the clock. See \"Maintenance\" in the manual. `casemate-cloud status` has the details."}
      - alert: CasemateCloudClientsAddressFails
        expr: casemate_cloud_finding{id="clients_address_fails"} > 0
        for: 1m
        labels: {severity: page, id: clients_address_fails}
        annotations: {summary: "No keys are served at the clients' address.", description: "Check the balancer, or the machine that holds the address. If that machine does not give it up, power it off. `casemate-cloud status` has the details."}
      - alert: CasemateCloudEvidenceMissing
        expr: casemate_cloud_finding{id="evidence_missing"} > 0
        for: 10m
        labels: {severity: ticket, id: evidence_missing}
        annotations: {summary: "There is no recent evidence for a claim.", description: "Fix the cause. If none is shown, look for a disk or a mount that hangs. `casemate-cloud status` has the details."}
      - alert: CasemateCloudTaskFails
        expr: casemate_cloud_finding{id="task_fails"} > 0
        for: 15m
        labels: {severity: ticket, id: task_fails}
        annotations: {summary: "This front end cannot do some of its periodic work.", description: "Fix the cause; the work is retried. `casemate-cloud status` has the details."}

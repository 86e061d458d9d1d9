# Alerts on the front ends of the cloud. A `page` needs action now, a `ticket` within days. See docs/operate/monitoring.md.
groups:
  - name: casemate-cloud
    rules:
      - alert: CasemateCloudDown
        expr: up{job="casemate-cloud"} == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: A front end does not answer
          description: Run `casemate-cloud status` on its machine, and see `journalctl -u casemate-cloud` or the pod.
      - alert: CasemateCloudUnavailable
        expr: casemate_cloud_healthy == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: A front end cannot serve KMS
          description: "`casemate-cloud status` names the cause."
      - alert: CasemateCloudErrors
        expr: >-
          sum by (job) (rate(casemate_cloud_requests_total{code=~"InternalFailure|KMSInternalException|CloudHsmInternalFailureException|InternalError|DependencyTimeoutException|KeyUnavailableException|ServiceUnavailable"}[5m]))
          / sum by (job) (rate(casemate_cloud_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: page}
        annotations:
          summary: More than 5% of calls fail through faults of the service
          description: Search the log for `request failed`.
      - alert: CasemateCloudXksProxyFails
        expr: casemate_cloud_xks_proxies_failing > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: An XKS proxy fails a front end's calls
          description: "`casemate-cloud status` on that front end names it and the cause."
      - alert: CasemateCloudSettingsDiffer
        expr: casemate_cloud_differing_settings > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: The front ends differ in a shared setting
          description: "`casemate-cloud status` names it."
      - alert: CasemateCloudAuthoritiesDiffer
        expr: casemate_cloud_certificate_authorities > 1
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: The front ends' certificates have different CAs
          description: Clients may reject some of them. `casemate-cloud status` names the CAs.
      - alert: CasemateCloudCertificateLacksName
        expr: casemate_cloud_certificate_missing_names > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: A front end's certificate lacks a configured name
          description: Clients that use the name fail. `casemate-cloud status` shows it.
      - alert: CasemateCloudNoMajority
        expr: casemate_cloud_service_cluster_majority == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: The service cluster {{ $labels.cluster }} has no majority
          description: No key can be created, and a restarted front end cannot log in. `casemate-cloud status` names the repair.
      - alert: CasemateCloudHsmDown
        expr: casemate_cloud_service_cluster_hsms_healthy < casemate_cloud_service_cluster_hsms_wanted
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The service cluster {{ $labels.cluster }} lacks an HSM
          description: It has not been repaired. `casemate-cloud status` names the cause.
      - alert: CasemateCloudDatabaseDown
        expr: casemate_cloud_database_up == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: A front end cannot read or write its database
          description: Check the database server, its disk and the network to it.
      - alert: CasemateCloudCacheOverflows
        expr: casemate_cloud_cache_overflows == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Not all {{ $labels.cache }} fit in a front end's cache
          description: The others fail while the database is down. `casemate-cloud status` names the limit.
      - alert: CasemateCloudDatabaseLostWrites
        expr: casemate_cloud_database_lost_writes == 1
        labels: {severity: page}
        annotations:
          summary: The database has lost writes
          description: Keys can be missing, and revocations undone. `casemate-cloud status` says whether to merge them.
      - alert: CasemateCloudClusterLostWrites
        expr: casemate_cloud_abandoned_chains > 0
        labels: {severity: page}
        annotations:
          summary: A cluster or the credentials are older than their backup
          description: Keys can be missing. `casemate-cloud status` says whether to merge them.
      - alert: CasemateCloudKeyMaterialMissing
        expr: casemate_cloud_missing_key_materials{owner="provider"} > 0
        labels: {severity: page}
        annotations:
          summary: A service cluster lacks the material of KMS keys
          description: Those keys fail. Run `casemate-cloud status`.
      - alert: CasemateCloudKeysDiffer
        expr: casemate_cloud_unknown_key_materials > 0 or casemate_cloud_missing_key_materials{owner="customers"} > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Material has no record, or a custom key store lacks material
          description: Run `casemate-cloud check keys`.
      - alert: CasemateCloudCheckOverdue
        expr: casemate_cloud_check_overdue == 1
        for: 15m
        labels: {severity: page}
        annotations:
          summary: The keys or the backup have not been verified in time
          description: Run `casemate-cloud status`.
      - alert: CasemateCloudBackupDamaged
        expr: casemate_cloud_backup_read_back_failed == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The backup store does not return what was written
          description: A new chain replaces a damaged one. Check the store's disks, and run `casemate-cloud backup drill`.
      - alert: CasemateCloudRecordsRefused
        expr: casemate_cloud_database_refused_records > 0 or increase(casemate_cloud_database_refusals_total[1h]) > 0
        labels: {severity: page}
        annotations:
          summary: A record in the database is not authentic
          description: Someone else may be writing to the database. Run `casemate-cloud check records`.
      - alert: CasemateCloudDatabaseUnverified
        expr: casemate_cloud_database_warnings > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: The database server is not verified
          description: Add sslmode=verify-full and sslrootcert to the database URL.
      - alert: CasemateCloudNoReconciler
        expr: casemate_cloud_reconciler_running == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: No front end runs the reconciler
          description: No HSM is restarted or replaced. See the logs of the front ends.
      - alert: CasemateCloudMaintenanceStuck
        expr: casemate_cloud_reconciler_pass_age_seconds > 900
        for: 1m
        labels: {severity: page}
        annotations:
          summary: A maintenance job does not finish its pass
          description: Restart this front end.
      - alert: CasemateCloudMaintenanceFails
        expr: casemate_cloud_reconciler_failing_jobs > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Maintenance keeps failing
          description: "`casemate-cloud status` on this front end names the cluster and the step."
      - alert: CasemateCloudMaintenanceBlocked
        expr: casemate_cloud_reconciler_blocked_clusters > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: A cluster cannot be repaired without the operator
          description: "`casemate-cloud status` names the cluster, the reason and the command."
      - alert: CasemateCloudZoneExposed
        expr: casemate_cloud_zone_exposed_clusters > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: A cluster would not survive the loss of a zone
          description: "`casemate-cloud status` names the cluster and the zone that needs a host."
      - alert: CasemateCloudClockAlarm
        expr: casemate_cloud_clock_alarm == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: The clock is not trusted
          description: Nothing is deleted on schedule. Correct the clock.
      - alert: CasemateCloudDeletionsSuspended
        expr: casemate_cloud_deletions_suspended == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: Scheduled deletions are suspended
          description: "`casemate-cloud status` says why."
      - alert: CasemateCloudUnknownHsms
        expr: casemate_cloud_unknown_daemons > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The database does not know some HSMs
          description: Restore a newer database, or run `casemate-cloud cluster adopt`.
      - alert: CasemateCloudHostUnusable
        expr: casemate_cloud_pool_hosts{state="unusable"} > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: A host of the pool cannot be used
          description: "`casemate-cloud pool list` names the host and the cause."
      - alert: CasemateCloudNetworkFault
        expr: casemate_cloud_pool_network_faults > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: A relay or a link fails, or an HSM lacks its current rules
          description: "`casemate-cloud status` names it and the cause."
      - alert: CasemateCloudNoSpareHost
        expr: sum without (zone) (casemate_cloud_pool_free_hosts) == 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: The pool has no free host
          description: No HSM can be created or replaced. Add a host to `pool.hosts`.
      - alert: CasemateCloudNoBackupStore
        expr: casemate_cloud_backup_configured == 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: There is no backup store
          description: Losing the disks loses all keys. Set `url` in the [backup] table.
      - alert: CasemateCloudBackupBehind
        expr: casemate_cloud_backup_lag_seconds{stream!="customers"} > 300
        for: 1m
        labels: {severity: page}
        annotations:
          summary: The backup of {{ $labels.stream }} is behind
          description: Check the backup store, its credentials and the network to it.
      - alert: CasemateCloudCustomerBackupBehind
        expr: casemate_cloud_backup_lag_seconds{stream="customers"} > 3600
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: The backup of a customer's cluster is behind
          description: "`casemate-cloud status` names the cluster."
      - alert: CasemateCloudClusterWithoutBackup
        expr: casemate_cloud_clusters_without_backup > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: A customer's cluster has no backup
          description: "Its owner has named no recovery key. `casemate-cloud status` names the cluster."
      - alert: CasemateCloudClusterRestored
        expr: casemate_cloud_unreviewed_recoveries > 0
        labels: {severity: ticket}
        annotations:
          summary: A cluster was restored from a copy that may lack writes
          description: Run `casemate-cloud check keys`, tell the owners, and run `casemate-cloud cluster recoveries acknowledge`.
      - alert: CasemateCloudSecondWriter
        expr: casemate_cloud_backup_second_writer == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: Another installation writes to the backup store
          description: Stop one of the two, or give it a store of its own. `casemate-cloud status` names both.
      - alert: CasemateCloudDiskLow
        expr: casemate_cloud_disk_free_bytes / casemate_cloud_disk_size_bytes < 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The {{ $labels.disk }} disk is nearly full
          description: With a full disk, HSMs and SQLite reject writes.
      - alert: CasemateCloudEventLogFails
        expr: casemate_cloud_event_log_up == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: A front end cannot write its event log
          description: Free or enlarge the disk of the events directory.
      - alert: CasemateCloudEventsDropped
        expr: increase(casemate_cloud_events_dropped_total[1h]) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: Events were dropped
          description: Tell those who rely on the event log.
      - alert: CasemateCloudEventsNotShipped
        expr: casemate_cloud_event_log_unshipped_seconds > 3600
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: Events are not shipped
          description: They cannot be pruned. Check the backup store.
      - alert: CasemateCloudTrailBehind
        expr: casemate_cloud_trail_up == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: A front end cannot deliver events to the trail, or cannot sign it
          description: Changes wait in the database, and other events on its disk. `casemate-cloud status` names the cause.
      - alert: CasemateCloudCertificateExpires
        expr: casemate_cloud_certificate_expiry_timestamp_seconds{certificate="api"} - time() < 14 * 86400
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: The API's certificate expires within 14 days
          description: Replace it, and run `systemctl reload casemate-cloud`.
      - alert: CasemateCloudHsmCertificateExpires
        expr: casemate_cloud_certificate_expiry_timestamp_seconds{certificate!="api"} - time() < 3 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: A certificate of {{ $labels.certificate }} expires within 3 days
          description: Automatic renewal fails; see the logs of its HSMs.
      - alert: CasemateCloudRotationUnfinished
        expr: casemate_cloud_credentials_rotating == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: A rotation of the credentials is unfinished, so the old ones may still work
          description: Run `casemate-cloud status`, which names the step that is left.

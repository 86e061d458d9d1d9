# `promtool test rules`: each alert fires on what it is for, and on nothing else. RULES is put in by the test.
rule_files: ['RULES']
evaluation_interval: 15s
tests:
  - name: all is well
    interval: 15s
    input_series:
      - {series: 'up{job="casemate"}', values: '1x20'}
      - {series: 'casemate_cluster_health{job="casemate",state="ok"}', values: '1x20'}
      - {series: 'casemate_cluster_health{state="unreachable"}', values: '0x20'}
      - {series: 'casemate_cluster_has_leader', values: '1x20'}
      - {series: 'casemate_cluster_states_agree', values: '1x20'}
      - {series: 'casemate_cluster_hsms', values: '3x20'}
      - {series: 'casemate_hsm_up{hsm="hsm-a",zone="1"}', values: '1x20'}
      - {series: 'casemate_hsm_healthy{hsm="hsm-a",zone="1"}', values: '1x20'}
      - {series: 'casemate_hsm_lag{hsm="hsm-a",zone="1"}', values: '5x20'}
      - {series: 'casemate_cluster_certificate_end_timestamp_seconds', values: '9000000000x20'}
    alert_rule_test:
      - {alertname: CasemateUnreachable, eval_time: 5m}
      - {alertname: CasemateNoLeader, eval_time: 5m}
      - {alertname: CasemateStatesDiffer, eval_time: 5m}
      - {alertname: CasemateHsmAway, eval_time: 5m}
      - {alertname: CasemateHsmIll, eval_time: 5m}
      - {alertname: CasemateHsmBehind, eval_time: 5m}
      - {alertname: CasemateExporterAbsent, eval_time: 5m}
      - {alertname: CasemateCertificateEnds, eval_time: 5m}
  - name: the backup restarts, and later falls behind
    interval: 15s
    input_series:
      - {series: 'casemate_backup_lag_seconds', values: '2 2 Inf Inf 2x12 17+15x20'}
    alert_rule_test:
      - {alertname: CasemateBackupBehind, eval_time: 45s}
      - {alertname: CasemateBackupBehind, eval_time: 4m}
      - alertname: CasemateBackupBehind
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: The continuous backup has stopped or is falling behind
              description: A disaster would lose the newest keys. See `journalctl -u casemate-backup-follow`.
  - name: a scheduled service fails, and later the node exporter loses systemd
    interval: 1m
    input_series:
      - {series: 'up{job="casemate-services"}', values: '1x20'}
      - {series: 'node_systemd_unit_state{job="casemate-services",name="casemate-backup.service",state="failed"}', values: '0x6 1 1 stale'}
      - {series: 'node_systemd_unit_state{job="casemate-services",name="other.service",state="failed"}', values: '1x8 stale'}
    alert_rule_test:
      - {alertname: CasemateServiceFailed, eval_time: 6m}
      - {alertname: CasemateServicesUnmonitored, eval_time: 8m}
      - alertname: CasemateServiceFailed
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: ticket, job: casemate-services, name: casemate-backup.service, state: failed}
            exp_annotations:
              summary: casemate-backup.service has failed
              description: See `journalctl -u casemate-backup.service`, remove the cause, and start the service again.
      - alertname: CasemateServicesUnmonitored
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: ticket, job: casemate-services}
            exp_annotations:
              summary: A failed daily backup or audit export would go unnoticed
              description: Start the node exporter with its systemd collector, which needs D-Bus, and check that it is a target of the job "casemate-services".
  - name: daily backups replace the follower, and later one timer is stopped and the other disabled
    interval: 1m
    input_series:
      - {series: 'node_systemd_unit_state{job="casemate-services",name="casemate-backup-follow.service",state="active",type="exec"}', values: '1x4 0x15'}
      - {series: 'node_systemd_unit_state{job="casemate-services",name="casemate-backup.timer",state="active"}', values: '0x4 1x5 0x9'}
      - {series: 'node_systemd_unit_state{job="casemate-services",name="casemate-audit-export.timer",state="active"}', values: '1x10 stale'}
    alert_rule_test:
      - {alertname: CasemateBackupsOff, eval_time: 4m}
      - {alertname: CasemateBackupsOff, eval_time: 10m}
      - {alertname: CasemateAuditExportsOff, eval_time: 10m}
      - alertname: CasemateBackupsOff
        eval_time: 14m
        exp_alerts:
          - exp_labels: {severity: ticket, job: casemate-services}
            exp_annotations:
              summary: Neither the continuous nor the daily backup is running
              description: Run `systemctl enable --now casemate-backup-follow`.
      - alertname: CasemateAuditExportsOff
        eval_time: 14m
        exp_alerts:
          - exp_labels: {severity: ticket, job: casemate-services}
            exp_annotations:
              summary: The hourly audit export is not scheduled
              description: Give it an auditor's login (docs/operate/audit.md), and run `systemctl enable --now casemate-audit-export.timer`.
  - name: an HSM goes away for a moment, and later for long
    interval: 15s
    input_series:
      - {series: 'casemate_hsm_up{hsm="hsm-a",zone="1"}', values: '1x4 0x3 1x4 0x20'}
    alert_rule_test:
      - {alertname: CasemateHsmAway, eval_time: 2m}
      - alertname: CasemateHsmAway
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: page, hsm: hsm-a, zone: '1'}
            exp_annotations:
              summary: The HSM hsm-a of zone 1 is unreachable
              description: The other HSMs are serving, with reduced fault tolerance.
  - name: the cluster loses its majority, then all
    interval: 15s
    input_series:
      - {series: 'casemate_cluster_has_leader', values: '1x4 0x8 _x20'}
      - {series: 'casemate_cluster_health{state="unreachable"}', values: '0x12 1x20'}
    alert_rule_test:
      - alertname: CasemateNoLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: The cluster has no leader
              description: Keys remain usable, but writes are rejected until a majority is reachable.
      - {alertname: CasemateUnreachable, eval_time: 3m}
      - alertname: CasemateUnreachable
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: page, state: unreachable}
            exp_annotations:
              summary: No HSM of the cluster is reachable
              description: Applications cannot use their keys. Check the hosts and the network.
  - name: states differ, a disk fills up, versions differ
    interval: 1m
    input_series:
      - {series: 'casemate_cluster_states_agree', values: '1 0x1600'}
      - {series: 'casemate_hsm_disk_free_bytes{hsm="hsm-a",zone="1"}', values: '50-0.1x499 _x1100'}
      - {series: 'casemate_hsm_disk_size_bytes{hsm="hsm-a",zone="1"}', values: '100x1600'}
      - {series: 'casemate_hsm_version{hsm="hsm-a",version="1"}', values: '1x1600'}
      - {series: 'casemate_hsm_version{hsm="hsm-b",version="2"}', values: '1x1600'}
    alert_rule_test:
      - alertname: CasemateStatesDiffer
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: Two HSMs hold different states at one index
              description: Preserve the disks of all HSMs, and remove the HSM that diverged.
      - {alertname: CasemateDiskFillsUp, eval_time: 6h}
      - alertname: CasemateDiskFillsUp
        eval_time: 8h
        exp_alerts:
          - exp_labels: {severity: ticket, hsm: hsm-a, zone: '1'}
            exp_annotations:
              summary: The disk of the HSM of zone 1 is nearly full
              description: With a full disk it rejects writes; keys remain usable.
      - {alertname: CasemateVersionsDiffer, eval_time: 12h}
      - alertname: CasemateVersionsDiffer
        eval_time: 25h
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: The HSMs have run different versions for a day
              description: A rolling upgrade is incomplete.
  - name: nobody looks after it
    interval: 1m
    input_series:
      - {series: 'up{job="casemate"}', values: '0x200'}
      - {series: 'casemate_cluster_hsms', values: '2x200'}
      - {series: 'casemate_hsm_healthy{hsm="hsm-a",zone="1"}', values: '0x200'}
      - {series: 'casemate_hsm_lag{hsm="hsm-b",zone="2"}', values: '5000x200'}
      - {series: 'casemate_cluster_certificate_end_timestamp_seconds', values: '2500000x200'}
      - {series: 'casemate_cluster_trust_anchor_end_timestamp_seconds', values: '7700000x200'}
      - {series: 'casemate_audit_unexported_entries{log="management"}', values: '80000x200'}
      - {series: 'casemate_audit_capacity_entries{log="management"}', values: '100000x200'}
      - {series: 'casemate_hsm_certificate_end_timestamp_seconds{hsm="hsm-a",zone="1"}', values: '250000x200'}
    alert_rule_test:
      - alertname: CasemateExporterAbsent
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: ticket, job: casemate}
            exp_annotations:
              summary: The exporter is down, or Prometheus does not scrape it
              description: The cluster's health is unknown. Check that the exporter runs, and is a target of the job "casemate".
      - alertname: CasemateNotDurable
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: The cluster has 2 HSMs
              description: With fewer than three, the loss of one stops writes, or loses keys.
      - alertname: CasemateHsmIll
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: page, hsm: hsm-a, zone: '1'}
            exp_annotations:
              summary: The HSM hsm-a of zone 1 is unhealthy
              description: "`casemate cluster status` says why: its disk is full or failed, or it reaches no majority."
      - alertname: CasemateHsmBehind
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: ticket, hsm: hsm-b, zone: '2'}
            exp_annotations:
              summary: The HSM of zone 2 is 5000 entries behind
              description: Its machine or its network is slower than what the applications write.
      - alertname: CasemateCertificateEnds
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: The cluster's certificate expires within 30 days
              description: Applications refuse the cluster afterwards. Run `casemate cluster renew-certificate --csr FILE`.
      - alertname: CasemateTrustAnchorEnds
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: The certificate of the customer's CA expires within 90 days
              description: It cannot authorize new HSMs afterwards. Run `casemate cluster renew-certificate --certificate FILE --trust-anchor FILE --customer-key FILE --customer-cert FILE`.
      - alertname: CasemateAuditLogNearlyFull
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: ticket, log: management}
            exp_annotations:
              summary: Unexported entries of the management audit log will soon be overwritten
              description: Run `casemate audit export FILE`, with --key-use or --logins for those logs.
      - alertname: CasemateHsmCertificateEnds
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: ticket, hsm: hsm-a, zone: '1'}
            exp_annotations:
              summary: The certificate of the HSM of zone 1 expires within 3 days
              description: Automatic renewal is failing; see the HSM's log.

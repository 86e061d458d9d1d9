# Alerts on a cluster of HSMs. `page` wants somebody now, `ticket` within days. docs/operate/monitoring.md says what to do.
groups:
  - name: casemate
    rules:
      - alert: CasemateUnreachable
        expr: casemate_cluster_health{state="unreachable"} == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: No HSM of the cluster is reachable
          description: Applications cannot use their keys. Check the hosts and the network.
      # A job without a target has no `up` series, and a target that is another service is up without these metrics.
      - alert: CasemateExporterAbsent
        expr: up{job="casemate"} == 0 or absent(up{job="casemate"}) or (up{job="casemate"} unless on (job, instance) casemate_cluster_health)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The exporter is down, or Prometheus does not scrape it
          description: The cluster's health is unknown. Check that the exporter runs, and is a target of the job "casemate".
      - alert: CasemateNoLeader
        expr: casemate_cluster_has_leader == 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: The cluster has no leader
          description: Keys remain usable, but writes are rejected until a majority is reachable.
      - alert: CasemateStatesDiffer
        expr: casemate_cluster_states_agree == 0
        labels: {severity: page}
        annotations:
          summary: Two HSMs hold different states at one index
          description: Preserve the disks of all HSMs, and remove the HSM that diverged.
      - alert: CasemateHsmAway
        expr: casemate_hsm_up == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: The HSM {{ $labels.hsm }} of zone {{ $labels.zone }} is unreachable
          description: The other HSMs are serving, with reduced fault tolerance.
      - alert: CasemateHsmIll
        expr: casemate_hsm_healthy == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: The HSM {{ $labels.hsm }} of zone {{ $labels.zone }} is unhealthy
          description: "`casemate cluster status` says why: its disk is full or failed, or it reaches no majority."
      - alert: CasemateHsmBehind
        expr: casemate_hsm_lag > 1000
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The HSM of zone {{ $labels.zone }} is {{ $value }} entries behind
          description: Its machine or its network is slower than what the applications write.
      - alert: CasemateBackupBehind
        expr: casemate_backup_lag_seconds > 60
        for: 2m
        labels: {severity: page}
        annotations:
          summary: The continuous backup has stopped or is falling behind
          description: A disaster would lose the newest keys. See `journalctl -u casemate-backup-follow`.
      - alert: CasemateServiceFailed
        expr: node_systemd_unit_state{job="casemate-services",name=~"casemate-.+",state="failed"} == 1
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.name }} has failed"
          description: See `journalctl -u {{ $labels.name }}`, remove the cause, and start the service again.
      # systemd does not list a disabled unit, so these two rules look for the absence of an active one.
      - alert: CasemateBackupsOff
        expr: >-
          count without (name, state, type) (node_systemd_unit_state{job="casemate-services"}) unless on (job, instance)
          node_systemd_unit_state{name=~"casemate-backup-follow.service|casemate-backup.timer",state="active"} == 1
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: Neither the continuous nor the daily backup is running
          description: Run `systemctl enable --now casemate-backup-follow`.
      - alert: CasemateAuditExportsOff
        expr: >-
          count without (name, state, type) (node_systemd_unit_state{job="casemate-services"}) unless on (job, instance)
          node_systemd_unit_state{name="casemate-audit-export.timer",state="active"} == 1
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: The hourly audit export is not scheduled
          description: Give it an auditor's login (docs/operate/audit.md), and run `systemctl enable --now casemate-audit-export.timer`.
      - alert: CasemateServicesUnmonitored
        expr: absent(up{job="casemate-services"}) or (up{job="casemate-services"} unless on (job, instance) node_systemd_unit_state)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: A failed daily backup or audit export would go unnoticed
          description: Start the node exporter with its systemd collector, which needs D-Bus, and check that it is a target of the job "casemate-services".
      - alert: CasemateNotDurable
        expr: casemate_cluster_hsms < 3
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: The cluster has {{ $value }} HSMs
          description: With fewer than three, the loss of one stops writes, or loses keys.
      - alert: CasemateDiskFillsUp
        expr: casemate_hsm_disk_free_bytes / casemate_hsm_disk_size_bytes < 0.1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: The disk of the HSM of zone {{ $labels.zone }} is nearly full
          description: With a full disk it rejects writes; keys remain usable.
      - alert: CasemateCertificateEnds
        expr: casemate_cluster_certificate_end_timestamp_seconds - time() < 30 * 86400
        labels: {severity: ticket}
        annotations:
          summary: The cluster's certificate expires within 30 days
          description: Applications refuse the cluster afterwards. Run `casemate cluster renew-certificate --csr FILE`.
      - alert: CasemateTrustAnchorEnds
        expr: casemate_cluster_trust_anchor_end_timestamp_seconds - time() < 90 * 86400
        labels: {severity: ticket}
        annotations:
          summary: The certificate of the customer's CA expires within 90 days
          description: It cannot authorize new HSMs afterwards. Run `casemate cluster renew-certificate --certificate FILE --trust-anchor FILE --customer-key FILE --customer-cert FILE`.
      - alert: CasemateAuditLogNearlyFull
        expr: casemate_audit_unexported_entries{log!="login"} / casemate_audit_capacity_entries >= 0.8
        labels: {severity: ticket}
        annotations:
          summary: Unexported entries of the {{ $labels.log }} audit log will soon be overwritten
          description: Run `casemate audit export FILE`, with --key-use or --logins for those logs.
      - alert: CasemateHsmCertificateEnds
        expr: casemate_hsm_certificate_end_timestamp_seconds - time() < 3 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: The certificate of the HSM of zone {{ $labels.zone }} expires within 3 days
          description: Automatic renewal is failing; see the HSM's log.
      - alert: CasemateVersionsDiffer
        expr: count(count by (version) (casemate_hsm_version)) > 1
        for: 1d
        labels: {severity: ticket}
        annotations:
          summary: The HSMs have run different versions for a day
          description: A rolling upgrade is incomplete.

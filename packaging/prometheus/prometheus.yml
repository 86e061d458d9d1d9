# What a Prometheus needs to watch a cluster: one exporter for all its HSMs.
global:
  evaluation_interval: 15s
rule_files:
  - casemate.rules.yml
scrape_configs:
  - job_name: casemate
    scrape_interval: 15s
    static_configs:
      - targets: ['127.0.0.1:9817']
  # The node exporter on the machine that runs the backups and audit exports.
  - job_name: casemate-services
    scrape_interval: 15s
    params: {'collect[]': [systemd]}
    static_configs:
      - targets: ['127.0.0.1:9100']

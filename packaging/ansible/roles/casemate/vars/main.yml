# Without pipelining, a module's secret arguments pass through the machine's disk.
ansible_pipelining: true

casemate_front_end_names: "{{ groups.casemate | casemate_front_ends(hostvars) }}"
casemate_distant_hosts: "{{ casemate_pool | selectattr('machine', 'defined') | rejectattr('machine', 'in', casemate_front_ends) | list }}"
casemate_own_hosts: "{{ [casemate_own_address] + casemate_hsm_addresses if inventory_hostname in casemate_holders else [] }}"
casemate_absent_hosts: >-
  {{ casemate_pool | selectattr('machine', 'defined') | selectattr('machine', 'eq', casemate_revoked) | map(attribute='address') | list }}
casemate_present_holders: "{{ casemate_holders | reject('eq', casemate_revoked) | list }}"
casemate_has_rotated: "{{ casemate_rotation.has_ended | default(false) }}"
# Only install.yml gives a pool its first key.
casemate_is_migration: "{{ not casemate_key_plan.is_named and casemate_revoked == '' and not casemate_has_rotated }}"
casemate_needs_pool_key: "{{ (casemate_key_plan.is_exposed or casemate_has_rotated) if casemate_key_plan.source else casemate_is_migration }}"
casemate_changes_pool_key: "{{ casemate_key_plan.source != '' or casemate_is_migration }}"
casemate_bindings: "{{ casemate_choices[inventory_hostname] }}"
casemate_tang_port: 7500
casemate_serves_tang: "{{ casemate_is_front_end and (['peers'] in casemate_choices.values() or casemate_all | map(attribute='tang') is any) }}"
# The service can put links here, for example to the pool key. So no task may follow one, as `state: touch` does.
casemate_state: /var/lib/casemate-cloud
# In memory. Recovery keys are here only while a command needs them. It has always been root's, so the service cannot have put a key there.
casemate_lent: /run/casemate-lent
casemate_keys: "{{ query('fileglob', casemate_secrets ~ '/recovery*.key') if casemate_secrets is directory else [] }}"
casemate_signers: "{{ query('fileglob', casemate_secrets ~ '/recovery*.signer') if casemate_secrets is directory else [] }}"
casemate_key_options: >-
  {% for key in casemate_keys + casemate_signers %} --recovery-key {{ key | basename | quote }}{% endfor %}
  {{ casemate_key_form | casemate_passphrase_options }}
casemate_is_first: "{{ inventory_hostname == casemate_first }}"
casemate_nearest: "{{ inventory_hostname if casemate_is_front_end else casemate_first }}"
casemate_has_patroni: "{{ casemate_database_url == '' }}"
casemate_interface: "{{ casemate_link.stdout.split()[1] }}"
casemate_store_files: "{{ casemate_backup | casemate_store_files('backup') + casemate_trail | casemate_store_files('trail') }}"

casemate_authority: "{{ hostvars[casemate_first].casemate_issued }}"
# The playbooks and their tasks set these as facts.
casemate_recovers: false
casemate_unseals: false
casemate_rebuilt: ""
casemate_revoked: ""
casemate_faults: []
casemate_warnings: []
casemate_configured: []
casemate_renewed_distant: false
casemate_rotation: {}
casemate_merge: {}
# What a restore or a rotation adds to the last report.
casemate_summary: []
casemate_keepalived_files: [/etc/keepalived/keepalived.conf, /etc/systemd/system/keepalived.service.d/casemate.conf]

# What the services in /usr/local/lib/casemate know of the inventory.
casemate_machine_settings:
  address: "{{ casemate_own_address }}"
  machines: "{{ dict(casemate_front_ends | map('extract', hostvars) | map('casemate_address') | zip(casemate_front_ends)) }}"
  interface: "{{ casemate_interface }}"
  hsm_addresses: "{{ casemate_hsm_addresses }}"
  virtual_address: "{{ casemate_virtual_address if casemate_is_front_end else '' }}"
  has_patroni: "{{ casemate_has_patroni }}"

# Patroni keeps these in etcd, and every run applies them again.
casemate_patroni_settings: "{{ casemate_patroni_constants | combine(casemate_front_ends | casemate_synchronous_settings(hostvars)) }}"
casemate_patroni_constants:
  ttl: 20
  loop_wait: 2
  retry_timeout: 9
  primary_start_timeout: 30
  failsafe_mode: true
  synchronous_mode: true
  synchronous_mode_strict: true
  postgresql:
    use_pg_rewind: true
    remove_data_directory_on_rewind_failure: true
    # Patroni drops the slot of a machine that is down, so a fixed amount of WAL serves it better.
    use_slots: false
    parameters:
      wal_keep_size: "{{ casemate_wal_keep_mb }}MB"
      # pg_basebackup still uses a slot.
      max_slot_wal_keep_size: "{{ casemate_wal_keep_mb }}MB"
      # Commits wait this long for a synchronous standby that has gone silent.
      wal_sender_timeout: 10s
      wal_receiver_timeout: 10s

casemate_debian_packages: >-
  {{ ['ca-certificates', 'iproute2']
     + (['postgresql', 'patroni', 'python3-etcd', 'python3-psycopg2', 'etcd-server', 'etcd-client']
        if casemate_has_patroni and casemate_is_front_end else [])
     + (['tpm2-tools'] if casemate_bindings == ['tpm'] else ['clevis'] if casemate_bindings else [])
     + (['tang'] if casemate_serves_tang else [])
     + (['keepalived', 'iputils-arping'] if casemate_virtual_address and casemate_is_front_end else []) }}

casemate_patroni_url: "postgres://casemate@{{ casemate_addresses | join(',') }}/casemate?sslmode=verify-full\
  &sslrootcert=/etc/casemate/ca.crt&sslcert=/etc/casemate/database.pem&sslkey=/etc/casemate/database.pem"

casemate_configuration:
  listen: 0.0.0.0:8443
  regions: "{{ casemate_regions }}"
  driver: pool
  database_file: /etc/casemate/database-url
  proxy_protocol_from: "{{ casemate_balancers }}"
  tls:
    names: ["{{ casemate_name }}"]
    certificate: /etc/casemate/api.pem
    key: /etc/casemate/api.pem
  limits:
    cache_staleness_seconds: 120
  hsms:
    directory: "{{ casemate_state }}"
    network: "{{ casemate_pool | map(attribute='address') | list | casemate_network }}"
  pool:
    hosts: "{{ casemate_pool }}"
    relays: "{{ groups.casemate | casemate_relays(hostvars) }}"
  backup: "{{ casemate_backup | casemate_store('backup') }}"
  trail: "{{ casemate_trail | casemate_store('trail') }}"

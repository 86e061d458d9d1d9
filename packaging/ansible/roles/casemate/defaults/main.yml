# docs/reference/configuration.md describes these, and the variables that have no default.
casemate_packages: "{{ inventory_dir }}"
casemate_secrets: "{{ inventory_dir }}/secrets"
casemate_regions: [us-east-1]
casemate_settings: {}
casemate_hsm_addresses: []
casemate_virtual_address: ""
casemate_virtual_router_id: 71
# A first installation needs this one in its inventory.
casemate_balancers: []
casemate_relay: false
casemate_front_end: true
casemate_hsms: true
casemate_appliances: []
casemate_seal: ""
casemate_recovery_key: {}
casemate_fips: false
casemate_database_url: ""
casemate_database_ca: ""
casemate_api_identity: ""
casemate_certificate_days: 397
casemate_wal_keep_mb: 1024
casemate_https_proxy: ""
casemate_no_proxy: ""
ansible_python_interpreter: /usr/bin/python3

# For one run, with --extra-vars.
casemate_restore: false
casemate_drill: false
casemate_unseal: false
casemate_ca_step: ""
casemate_credentials_from: ""
casemate_machine: ""
casemate_rotation_ignore: []

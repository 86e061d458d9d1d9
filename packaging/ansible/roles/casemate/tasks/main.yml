- name: Survey the machines
  ansible.builtin.import_tasks: survey.yml

- name: Refuse to interfere with a rotation
  ansible.builtin.assert:
    that: not casemate_found.is_rotating or casemate_credentials_from != ''
    fail_msg: A rotation is under way. Finish it with rotate-credentials.yml, or pass casemate_credentials_from={{ inventory_hostname }} to repair first.
    quiet: true

- name: Refuse to interfere with a recovery
  ansible.builtin.fail:
    msg: A recovery is under way. Finish it with recover.yml.
  when: casemate_found.is_recovering and not casemate_recovers

- name: Refuse to create a second installation, or to restore without a key
  ansible.builtin.assert:
    that: (casemate_keys | length > 0) == (casemate_restore | bool)
    fail_msg: The machines are empty. A restore needs casemate_restore=true and recovery*.key in {{ casemate_secrets }}; a new installation needs neither.
    quiet: true
  when: casemate_is_first and not casemate_found.credentials

- name: Check the ports before anything changes
  ansible.builtin.import_tasks: check_ports.yml

- name: Let TCP cope with a link that drops large packets
  ansible.builtin.import_tasks: small_packets.yml

- name: Issue the certificates
  casemate_certificates:
    directory: "{{ casemate_secrets }}"
    days: "{{ casemate_certificate_days }}"
    step: "{{ casemate_ca_step }}"
    bundles: "{{ (casemate_all | selectattr('credentials') | list + casemate_all | selectattr('has_etcd') | list) | map(attribute='authorities') | list }}"
    api_names: "{{ [casemate_name, casemate_virtual_address] | select | list + casemate_addresses }}"
    database_addresses: "{{ casemate_addresses if casemate_has_patroni else [] }}"
    election_bundles: "{{ [] if casemate_recovers else casemate_all | selectattr('has_etcd') | map(attribute='election_authorities') | list }}"
  register: casemate_issued
  when: casemate_is_first

- name: Install the packages
  ansible.builtin.import_tasks: packages.yml

- name: Check PostgreSQL's version
  ansible.builtin.import_tasks: database_version.yml
  when: casemate_has_patroni and casemate_is_front_end

- name: Seal the machines before a secret reaches them
  ansible.builtin.import_tasks: seal.yml

- name: Supply the pool key before a host starts
  ansible.builtin.import_tasks: pool_key.yml

- name: Keep the machine's addresses
  ansible.builtin.import_tasks: addresses.yml

- name: Check the HSM addresses, which the machines now have
  ansible.builtin.import_tasks: check_hosts.yml

- name: Configure the front end
  ansible.builtin.import_tasks: configuration.yml
  when: casemate_is_front_end

- name: Stop the survivors' front ends
  ansible.builtin.systemd:
    name: "{{ item }}"
    state: stopped
  loop: "{{ (['keepalived'] if casemate_virtual_address else []) + ['casemate-cloud'] }}"
  when: casemate_recovers and casemate_is_front_end

- name: Set up the database
  ansible.builtin.include_tasks: database.yml
  when: casemate_has_patroni and casemate_is_front_end

- name: Set up the installation
  ansible.builtin.import_tasks: installation.yml
  when: casemate_is_front_end

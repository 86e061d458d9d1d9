- name: Install Debian's packages
  when: casemate_debian_packages is not subset(casemate_found.packages | list)
  block:
    - name: Leave the creation of PostgreSQL's cluster to Patroni
      casemate_files:
        files:
          - path: /etc/postgresql-common/createcluster.d/casemate.conf
            content: "create_main_cluster = false\n"
      when: casemate_has_patroni

    - name: Install Debian's packages without starting them
      ansible.builtin.apt:
        name: "{{ casemate_debian_packages }}"
        update_cache: true
        install_recommends: false
        policy_rc_d: 101

- name: Install Casemate
  vars:
    casemate_offered: "{{ query('fileglob', casemate_packages ~ '/casemate-cloud_*.deb') | map('basename') | list }}"
    casemate_archives: "{{ ['casemate-client_', 'casemate-hsmd_', 'casemate-cloud_'] | product([casemate_offered[0].split('_', 1)[1]]) | map('join') | list }}"
  when: casemate_offered | length != 1 or casemate_offered[0].split('_')[1] != casemate_found.packages.get('casemate-cloud')
  block:
    - name: Check that there is one release
      ansible.builtin.assert:
        that: casemate_offered | length == 1
        fail_msg: "{{ casemate_packages }} must have exactly one casemate-cloud_*.deb. Set casemate_packages to the packages' directory."
        quiet: true

    - name: Copy Casemate's packages
      ansible.builtin.copy:
        src: "{{ casemate_packages }}/{{ item }}"
        dest: /var/cache/casemate/
        mode: "0644"
      loop: "{{ casemate_archives }}"
      register: casemate_copied

    # The apt module cannot install files that depend on each other.
    - name: Install Casemate's packages without restarting them
      ansible.builtin.command:
        argv: "{{ ['apt-get', 'install', '--yes', '--no-remove', '-oDPkg::Lock::Timeout=300'] + casemate_copied.results | map(attribute='dest') | list }}"
      environment:
        CASEMATE_RESTART: "no"
        DEBIAN_FRONTEND: noninteractive
      changed_when: true
      register: casemate_installed

    - name: Delete the copies
      ansible.builtin.file:
        path: /var/cache/casemate
        state: absent

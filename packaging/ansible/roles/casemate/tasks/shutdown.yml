- name: Survey the machines
  ansible.builtin.import_tasks: survey.yml

- name: Check that the database's service is installed
  ansible.builtin.assert:
    that: casemate_found.election_authorities != '' or not casemate_has_patroni or not casemate_is_front_end
    fail_msg: Run this release's install.yml first.
    quiet: true

- name: Check that the machine will get its key again
  casemate_seal:
    state: proved

- name: Stop the front ends
  ansible.builtin.systemd:
    name: casemate-cloud
    state: stopped
  when: casemate_is_front_end

# Patroni forgets a synchronous standby that stops before the primary, and then lets only the primary lead again.
- name: Stop the primary first, without a failover
  when: casemate_has_patroni and casemate_is_front_end
  block:
    - name: Keep the standbys from leading
      casemate_patroni:
        state: held
      register: casemate_server

    - name: Stop the primary
      ansible.builtin.systemd:
        name: patroni
        state: stopped
      when: casemate_server.is_primary

    - name: Stop the standbys
      ansible.builtin.systemd:
        name: patroni
        state: stopped

# The delay lets this task return.
- name: Power off
  ansible.builtin.command: systemd-run --on-active=3 --timer-property=AccuracySec=1 systemctl poweroff
  changed_when: true

- name: Check that the installation can do without this machine
  casemate_health:
    state: survivable
    seconds: 45
  delegate_to: "{{ casemate_nearest }}"

- name: Install Debian's updates without restarting any service
  ansible.builtin.apt:
    update_cache: true
    upgrade: safe
    policy_rc_d: 101
    lock_timeout: 300
  environment:
    NEEDRESTART_SUSPEND: "1"

- name: Check again, because that can take long
  casemate_health:
    state: survivable
    seconds: 45
  delegate_to: "{{ casemate_nearest }}"

- name: Check that the machine will get its key again
  casemate_seal:
    state: proved

- name: Reboot
  ansible.builtin.reboot:
    reboot_timeout: 1800

- name: Wait until the machine has rejoined
  casemate_health:
    state: survivable
  delegate_to: "{{ casemate_nearest }}"

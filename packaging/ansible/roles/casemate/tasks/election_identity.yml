# etcd and Patroni's API obey every certificate of the CA that they trust, so that CA issues none to a front end.
- name: Write the certificates of etcd and of Patroni's API
  vars:
    casemate_identity: "{{ lookup('file', casemate_secrets ~ '/election-' ~ casemate_own_address ~ '.pem', rstrip=false) }}"
  casemate_files:
    files:
      - path: /etc/casemate/election-ca.crt
        content: "{{ lookup('file', casemate_secrets ~ '/election-ca.crt', rstrip=false) }}"
      - path: /etc/casemate/etcd.pem
        content: "{{ casemate_identity }}"
        group: etcd
        mode: "0640"
      - path: /etc/casemate/election.pem
        content: "{{ casemate_identity }}"
        group: postgres
        mode: "0640"

- name: Have Patroni and all members of etcd load a new CA together
  casemate_etcd:
    state: trusting
    members: "{{ casemate_addresses }}"

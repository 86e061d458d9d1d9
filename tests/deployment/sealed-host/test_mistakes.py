"""After each mistake, either no secret has reached the disk, or the claim is "no"."""

import pytest
from manual import BACKUP, RUNBOOK, STATE, STORE, block, line, with_lent_key

HOME = "/root"
WARNING = f"this sealed host's disk holds the recovery key in {HOME}/"
REFUSAL = "the recovery key would stay on this sealed host's disk"
BESIDE = "export CASEMATE_CLOUD_CONFIG=cloud.toml\n"
DRILL = with_lent_key(line(BACKUP, "backup drill --from"))
SEAL = "casemate-cloud installation seal"
# Dirty pages of a file that is deleted soon would never reach the disk.
SYNCING = "while sleep 2; do sync; done >/dev/null & trap 'kill $!' EXIT\n"
COPY = """mkdir staging; cd staging
printf '%s\\n' 'listen = "127.0.0.1:9443"' 'regions = ["eu-central-1"]' \\
    'hsms = { directory = "state", network = "127.9.0.0/17", service_hsms = 1, passphrase_rounds = 1000 }' >cloud.toml
"""


def hand_over(host, spare):
    host.hand_over(spare)
    spare.lend("recovery.key")


def test_init_is_refused_without_a_seal_and_then_without_a_place_for_the_recovery_key(spare):
    assert "This host is not sealed" in spare.run("casemate-cloud installation init", succeeds=False)
    spare.run(f"{SEAL} --tpm")
    assert REFUSAL in spare.run("casemate-cloud installation init", succeeds=False)
    spare.run("casemate-cloud installation init --recovery-key /dev/shm/recovery.key; systemctl start casemate-cloud")
    spare.collect_secrets()
    spare.assert_survives_theft()


def test_a_rotation_keeps_its_key_off_the_disk(host):
    for rotation in "credentials", "recovery-key --new-key next.key":
        assert REFUSAL in host.run(f"casemate-cloud rotate {rotation}", succeeds=False)
    host.assert_survives_theft()


def test_a_recovery_key_that_the_operator_has_put_on_the_disk_counts_after_any_rotation(host):
    host.lend("recovery.key")
    assert WARNING in host.run("cp /dev/shm/recovery.key .; sync; casemate-cloud backup drill --recovery-key recovery.key; rm recovery.key")
    host.run(f"casemate-cloud rotate recovery-key --new-key /dev/shm/last.key; {SEAL} --tpm; systemctl restart casemate-cloud")
    host.wait_for_claim("no", f"the recovery key in {HOME}/recovery.key")


def test_commands_run_beside_another_configuration(host):
    assert "pass --config ./cloud.toml or" in host.run(f"{COPY}casemate-cloud status", succeeds=False)
    host.run(f"rm -r staging; {SYNCING}{COPY}{BESIDE}{DRILL}\n{with_lent_key(line(BACKUP, 'restore copy'))}\ncasemate-cloud installation stop-hsms")
    host.assert_survives_theft()

    host.run(f"systemctl stop casemate-cloud; casemate-cloud installation stop-hsms; find {STATE} -mindepth 1 -delete")
    host.run(f"{SYNCING}cp /etc/casemate/cloud.toml .; {BESIDE}{with_lent_key(line(BACKUP, 'restore all'))}; rm cloud.toml; systemctl start casemate-cloud")
    host.assert_decrypts()
    host.assert_survives_theft()


def test_neither_a_drill_nor_a_restore_leaves_anything_on_an_unsealed_machine(host, spare):
    hand_over(host, spare)
    spare.run(SYNCING + DRILL)
    script = f"casemate-cloud restore all --from {STORE} --recovery-key /dev/shm/recovery.key"
    assert "the backup's host was sealed" in spare.run(script, succeeds=False)
    assert spare.secrets_on_disk() == set()

    spare.run(f"{SEAL} --tpm; {script}; systemctl start casemate-cloud")
    spare.assert_survives_theft()


def test_systemd_finds_the_swap_partition_again(host):
    host.run("sed -i /swap/d /etc/fstab; systemctl unmask swap.target")
    host.reboot()
    host.wait_for_claim("no", "is not encrypted")

    swapped = host.run("""echo 600M >/sys/fs/cgroup/system.slice/memory.reclaim || true
        cd /sys/fs/cgroup/system.slice; cat memory.swap.current casemate-{cloud,unseal}.service/memory.swap.current""")
    system, *services = map(int, swapped.split()[-3:])
    assert system > 0 and services == [0, 0]
    assert host.secrets_on_disk() == set()

    advice = host.run("{ casemate-cloud status --json || true; } | jq -r '.findings[] | select(.id == \"swap_unencrypted\").action'")
    host.run("\n".join(advice.split("`")[1::2]))
    host.reboot()
    host.wait_for_claim("no", "memory in the swap space /dev/vda2")
    assert host.run("swapon --show") == ""


def test_the_runbook_keeps_the_pcrs_after_a_kernel_update(host):
    assert "effectively unenforced" in host.run(f"{SEAL} --tpm --pcrs 15")
    host.run(f"{SEAL} --tpm --pcrs 0+2+4+7+8+9")
    host.kernel_options += " updated"
    host.reboot()
    host.until("{ casemate-cloud status || true; } | grep 'waits for its key from the TPM'")

    host.lend("recovery.key")
    assert "PCRs: 0+2+4+7+8+9." in host.run(with_lent_key(block(RUNBOOK, "installation unseal")))
    assert host.run("jq -j '.bindings[].pcrs' /etc/casemate/seal.json") == "0+2+4+7+8+9"
    host.assert_decrypts()
    host.assert_survives_theft()


def test_casemate_setup_keeps_the_pcrs_too(spare):
    spare.run("casemate setup hsm --address 127.0.0.1 --zone a --create --tpm --pcrs 0+7")
    assert "the TPM checks the PCRs 0+7" in spare.run("casemate setup reseal --tpm").splitlines()


def test_the_passphrase_is_changed(host):
    first, second = (f"echo {it} horse battery staple | {SEAL} --passphrase-file /dev/stdin" for it in ("first", "second"))
    assert "former passphrase" not in host.run(first)
    assert "anyone who knows the former passphrase and gets this disk can still read every key" in host.run(second)
    host.remember("passphrase", [b"horse battery staple"])
    host.wait_for_claim("no", "a former passphrase")
    host.run("casemate-cloud installation accept-risk $(ls /etc/casemate/risks)")
    host.assert_survives_theft()


@pytest.mark.parametrize(
    ("binding", "cause"),
    [
        (f"echo 123456789012 | {SEAL} --passphrase-file /dev/stdin", "the passphrase is easy to guess"),
        (f"systemctl start tangd.socket; {SEAL} --tang http://localhost=$(tang-show-keys)", "a Tang server on the host itself"),
    ],
    ids=["passphrase", "tang"],
)
def test_a_binding_that_protects_nothing_is_refused(host, binding, cause):
    assert cause in host.run(binding, succeeds=False)
    host.assert_survives_theft()


def test_a_cloud_without_a_store_is_restored_onto_a_new_sealed_host(host, spare):
    without_stores = "sed -i '/^.backup/,$d' /etc/casemate/cloud.toml"
    host.run(f"{without_stores}; systemctl restart casemate-cloud")
    host.serves()
    host.run(f"{block(BACKUP, 'VACUUM INTO')}\nmv saved /mnt/backup")
    host.assert_survives_theft()
    # The spare machine's time has stood still since its snapshot, so the dump's leases would not have expired.
    spare.reboot()
    hand_over(host, spare)

    steps = with_lent_key(block(BACKUP, "cluster recover")).splitlines()
    spare.run(f"{without_stores}; {SEAL} --tpm; cp -a /mnt/backup/saved .\n" + "\n".join(steps[:2]))
    assert "installation unseal" in spare.run(steps[2], succeeds=False)
    spare.run("\n".join([with_lent_key(block(BACKUP, "installation unseal")), *steps[2:]]))
    spare.assert_decrypts()
    spare.run(block(BACKUP, "check keys"))
    spare.assert_survives_theft()

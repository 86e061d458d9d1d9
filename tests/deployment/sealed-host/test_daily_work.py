"""The manual's own commands, from root's home directory. After each, the host survives a stolen disk."""

import json

from manual import BACKUP, LEAKS, ROTATION, STATE, block, line, with_lent_key

FRONT_END = "$(systemctl show --value --property MainPID casemate-cloud)"


def test_the_installation_survives_a_reboot_and_a_power_cut(host):
    host.reboot()
    host.assert_decrypts()
    assert host.run("swapon --show") == ""
    host.assert_survives_theft()

    host.cut_power()
    host.boot()
    host.assert_decrypts()
    host.assert_survives_theft()


def test_each_key_is_rotated_and_the_backup_is_drilled_and_restored(host):
    host.run(block(ROTATION, "rotate recovery-key"))
    host.assert_survives_theft()
    host.serves()
    host.run(block(ROTATION, "rotate escrow-key"))
    host.assert_survives_theft()
    host.run("casemate-cloud rotate ca; systemctl restart casemate-cloud")
    host.assert_survives_theft()

    host.is_backed_up()
    (host.offline / "recovery-2.key").unlink()
    fetch = block(BACKUP, "cat /dev/shm/recovery-2.key")
    host.run_remotely(fetch)
    assert "cannot overwrite" in host.run_remotely(fetch, succeeds=False)
    host.run_remotely(block(BACKUP, '"$SERVER" sudo casemate-cloud backup drill').replace("recovery.key", "recovery-2.key"))
    host.until("casemate-cloud status | grep 'Keys safe: yes'")
    host.assert_survives_theft()

    host.run(f"systemctl stop casemate-cloud; casemate-cloud installation stop-hsms; find {STATE} -mindepth 1 -delete")
    host.lend("recovery-2.key")
    host.run(f"{with_lent_key(line(BACKUP, 'restore all'))}; systemctl start casemate-cloud")
    host.assert_decrypts()
    host.assert_survives_theft()


def test_the_credentials_are_replaced(host):
    host.run(block(LEAKS, "revoke-credentials"))
    login = host.run("cat /dev/shm/root-*.json")
    (host.offline / "account").write_text(login)
    host.remember("access-key", [json.loads(login)["SecretAccessKey"].encode()])
    host.assert_decrypts()
    host.assert_survives_theft()


def test_a_crash_leaves_no_core_dump(host):
    def dumps():
        host.until("! systemctl list-units --no-legend 'systemd-coredump@*' | grep .")
        return host.run("sleep 3; ls /var/lib/systemd/coredump")

    # The drill has changed its user by the time that it opens its key.
    host.run(f"""mkfifo /dev/shm/waiting.pipe
        casemate-cloud backup drill --recovery-key /dev/shm/recovery.key --recovery-key /dev/shm/waiting.pipe &
        exec 3>/dev/shm/waiting.pipe
        read -r hsm _ < <(cat {STATE}/instances/*/pid; echo)
        kill -ABRT $! $hsm {FRONT_END} $(systemctl show --value --property MainPID casemate-unseal)
        wait $! || test $? = 134""")
    assert dumps() == ""
    host.assert_decrypts()
    host.assert_survives_theft()

    host.run("ulimit -c unlimited; sleep 100 & sleep 2; kill -ABRT $!; wait $! || true")
    assert "core.sleep" in dumps()

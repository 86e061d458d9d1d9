"""The guest as a cloud's host: what `status` claims, and what a thief finds on its disk."""

import json
import shlex
import shutil
import sys
import time

import stolen_disk
from guest import SECONDS_MAX, Guest, copy
from manual import STATE
from processes import run, wait_for

RECORD = "/etc/casemate/seal.json.exposures"
NEWEST_KEYS = "for file in /dev/shm/*.key; do [ ! -e $file ] || { echo ==$file; cat $file; }; done"


class Host(Guest):
    def __init__(self, directory):
        super().__init__(directory)
        self.offline, self.known = directory / "offline", directory / "known-secrets"
        self.offline.mkdir(exist_ok=True)

    def until(self, script):
        self.run(f"until {script}; do sleep 3; done")

    def serves(self):
        self.until(f"curl --fail --silent --cacert {STATE}/api-ca.crt https://127.0.0.1:8443/healthz")

    def is_backed_up(self):
        self.until("casemate-cloud status --json | jq -e '[.findings[].id | select(test(\"backup|hsm|restart|recovery_key\"))] == []'")

    def kms(self, operation, **parameters):
        login = json.loads((self.offline / "account").read_text())
        headers = f"-H 'Content-Type: application/x-amz-json-1.1' -H 'X-Amz-Target: TrentService.{operation}'"
        return json.loads(
            self.run(f"""curl --fail-with-body --silent --retry 20 --retry-all-errors --retry-delay 3 -o /dev/shm/answer {headers} \\
                --cacert {STATE}/api-ca.crt --aws-sigv4 aws:amz:eu-central-1:kms --user '{login["AccessKeyId"]}:{login["SecretAccessKey"]}' \\
                --data {shlex.quote(json.dumps(parameters))} https://127.0.0.1:8443/; cat /dev/shm/answer""")
        )

    def encrypt(self):
        key = self.kms("CreateKey")["KeyMetadata"]["KeyId"]
        (self.offline / "ciphertext").write_text(self.kms("Encrypt", KeyId=key, Plaintext="c2VjcmV0")["CiphertextBlob"])

    def assert_decrypts(self):
        assert self.kms("Decrypt", CiphertextBlob=(self.offline / "ciphertext").read_text())["Plaintext"] == "c2VjcmV0"

    def turn_swap_off(self):
        """Follows the advice with which the seal is refused."""
        refusal = self.run("casemate-cloud installation seal --tpm", succeeds=False)
        assert "swap space /dev/vda2" in refusal
        self.run("\n".join(refusal.split("`")[1::2]))

    def hand_over(self, successor):
        """Gives another machine the backup server and the offline kit, and ends this host."""
        self.run("systemctl stop casemate-cloud; sync; umount --lazy /mnt/backup; sync")
        self.cut_power()
        successor.run("umount /mnt/backup")
        copy(self.directory / "backup.img", successor.directory / "backup.img")
        successor.run("blockdev --flushbufs /dev/vdb; mount /mnt/backup")
        shutil.copytree(self.offline, successor.offline, dirs_exist_ok=True)
        shutil.copyfile(self.known, successor.known)

    def lend(self, name, path="/dev/shm/recovery.key"):
        self.run(f"umask 077; printf %s {shlex.quote((self.offline / name).read_text())} >{path}")

    def remember(self, kind, pieces):
        with self.known.open("a") as known:
            known.writelines(f"{kind} {it.hex()}\n" for it in pieces)

    def collect_secrets(self):
        """Takes the recovery keys offline, and adds what the host has now to the secrets that its disk must not have."""
        for part in self.run(NEWEST_KEYS).split("==/dev/shm/")[1:]:
            name, text = part.split("\n", 1)
            (self.offline / name).write_text(text)
            self.remember("recovery-key", stolen_disk.pieces(text))

        key, text = self.run("od -An -v -w64 -tx1 /run/casemate-secrets/.keys; casemate-cloud installation seal --export --accept").split("\n", 1)
        self.remember("machine-key", stolen_disk.raw(bytes.fromhex(key)))
        passwords = (json.loads(text)[it].encode() for it in ("service_secret", "service_admin_password"))
        self.remember("credentials", [*stolen_disk.pieces(text), *passwords])

    def secrets_on_disk(self):
        self.run("sync")
        return set(run(sys.executable, stolen_disk.__file__, "search", self.known, self.disk).stdout.split())

    def wait_for_claim(self, answer, cause=""):
        def has_claim():
            text = self.run("casemate-cloud status", succeeds=None)
            return (f"Survives a stolen disk: {answer}" in text and cause in text) or time.sleep(3)

        wait_for(has_claim, lambda: f"the claim is not {answer}, for {cause}", SECONDS_MAX / 4)

    def assert_survives_theft(self):
        self.wait_for_claim("yes")
        # A front end may not have read a new entry yet.
        assert self.run(f"cat {RECORD}") == ""
        self.collect_secrets()
        assert self.secrets_on_disk() == set()

    def assert_is_safe_without_the_key(self):
        """The recovery key is in no file in memory, and was never on the disk."""
        self.until("casemate-cloud status | grep 'Keys served: yes. Keys safe: yes.'")
        assert self.run("grep -rlsI -D skip 'BEGIN CASEMATE RECOVERY KE[Y]' /dev/shm /run /tmp /mnt/backup || true") == ""
        self.assert_survives_theft()

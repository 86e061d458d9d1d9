"""Attested hosts with a software TPM, and a customer who has an accept list."""

import hashlib
import json
import subprocess

from pool import Host
from processes import run, wait_for
from tenant import ADMIN, REGION, Cluster

FIRMWARE_PCRS, IMAGE_PCRS = (0, 2, 7), (4, 9, 11)


def event(number):
    return bytes([number]) * 32


def pcr(number):
    """The value of a PCR after one event."""
    return hashlib.sha256(bytes(32) + event(number)).hexdigest()


class MeasuredHost(Host):
    """A standby daemon whose swtpm has the PCR values of the image with the number `image`."""

    attested = True

    def __init__(self, zone, image=1):
        super().__init__(zone)
        self.image, self.tpm, self.endorsement_key = image, None, None

    def configure(self, text):
        ports = {"listen": 2223, "peer_listen": 2224}
        head = "".join(f'{key} = "{self.address}:{port}"\n' for key, port in ports.items())
        head += f'data_directory = "{self.directory}/data"\nstandby.attested = true\n'
        head += f'sealing = {{ provider = "measured", device = "{self.directory}/tpm" }}\n'
        super().configure(f'{head}{text}listen = "{self.address}:2225"\n')

    def start(self):
        socket = self.directory / "tpm"
        for old in self.directory.glob("tpm*"):
            old.unlink()
        (self.directory / "state").mkdir(exist_ok=True)
        ends = ["--server", f"type=unixio,path={socket}", "--ctrl", f"type=unixio,path={socket}.ctrl"]
        self.tpm = subprocess.Popen(["swtpm", "socket", "--tpm2", "--flags", "startup-clear", *ends, "--tpmstate", f"dir={self.directory}/state"])
        options = {"env": {"TPM2TOOLS_TCTI": f"swtpm:path={socket}"}, "cwd": self.directory}
        wait_for(lambda: run("tpm2_pcrread", "sha256:0", check=False, **options).returncode == 0)
        self.boot(options["env"])
        run("tpm2_createek", "-G", "ecc", "-f", "der", "-u", "ek.der", "-c", "ek.context", **options)
        run("tpm2_flushcontext", "--transient-object", **options)
        self.endorsement_key = hashlib.sha256((self.directory / "ek.der").read_bytes()).hexdigest()
        super().start()

    def boot(self, env):
        """Measures the firmware and the image into the TPM that `env` selects."""
        events = {index: index for index in FIRMWARE_PCRS} | dict.fromkeys(IMAGE_PCRS, self.image)
        run("tpm2_pcrextend", *(f"{index}:sha256={event(number).hex()}" for index, number in events.items()), env=env)

    def kill(self):
        super().kill()
        if self.tpm:
            self.tpm.kill()
            self.tpm.wait()

    def reimage(self, image):
        self.kill()
        self.image = image
        self.start()


def tables(hosts, images):
    """The part of an accept list that names these hosts and images."""
    text = '[[firmware]]\nname = "swtpm"\n' + "".join(f'pcr{index} = "{pcr(index)}"\n' for index in FIRMWARE_PCRS)
    for image in images:
        text += f'[[image]]\nname = "image {image}"\n' + "".join(f'pcr{index} = "{pcr(image)}"\n' for index in IMAGE_PCRS)
    return text + "".join(f'[[host]]\nname = "{host.address}"\nendorsement_key = "{host.endorsement_key}"\n' for host in hosts)


class AttestedCluster(Cluster):
    """The customer's steps, through the AWS CLI and `casemate`."""

    def __init__(self, account, *options):
        super().__init__(account, None)
        self.list, self.number = self.directory / "accepted.pem", 0
        self.signer = ["--customer-key", self.ca_key, "--customer-cert", self.ca]
        self.recovery_key = self.directory / "recovery.key"
        options = options or ["--mode", "NON_FIPS", "--tag-list", "Key=casemate:custody,Value=attested"]
        created = self.aws("create-cluster", "--hsm-type", "hsm2m.medium", "--subnet-ids", *account.subnets, *options)
        self.id = json.loads(created.stdout)["Cluster"]["ClusterId"]
        self.open_on_a_pool()

    def aws(self, *arguments, **options):
        return run("aws", "cloudhsmv2", *arguments, env=self.account.environment, **options)

    def sign_list(self, text):
        """Signs the next list, with the tables in `text`."""
        self.create_ca()
        self.number += 1
        source = self.directory / "accepted.toml"
        source.write_text(f'name = "production"\nnumber = {self.number}\n{text}')
        self.list.unlink(missing_ok=True)
        self.casemate("cluster", "accept-list", "sign", source, *self.signer, "--output", self.list)

    def submit(self, signed, **options):
        files = ["--signed-cert", f"file://{signed}", "--trust-anchor", f"file://{self.ca}"]
        return self.aws("initialize-cluster", "--cluster-id", self.id, *files, **options)

    def add_hsm(self, zone, **options):
        return self.aws("create-hsm", "--cluster-id", self.id, "--availability-zone", REGION + zone, **options)

    def verify(self, **options):
        csr = self.directory / "cluster.csr"
        csr.write_text(self.csr())
        address = f"{self.describe()['Hsms'][0]['EniIp']}:2223"
        files = ["--csr", csr, "--accept-list", self.list, "--trust-anchor", self.ca]
        return self.casemate("cluster", "verify-hsm", "--address", address, *files, **options)

    def initialize(self):
        self.verify()
        certificate = self.directory / "cluster.crt"
        certificate.write_text(self.sign((self.directory / "cluster.csr").read_text()))
        self.submit(certificate)
        wait_for(lambda: self.describe()["State"] == "INITIALIZED", self.describe)

    def activate(self):
        self.configure()
        self.casemate("cluster", "backup-key", "generate", "--output", "recovery")
        self.casemate("cluster", "activate", "--password", "adminpassword", "--recipient", "recovery.pub", *self.signer)
        self.casemate("user", "create", "--username", "app", "--role", "crypto-user", "--password", "userpassword", env=ADMIN)

    def set_list(self, text):
        self.sign_list(text)
        self.casemate("cluster", "accept-list", "set", self.list, env=ADMIN)

"""An installation made by `casemate-cloud installation init`, and its front ends."""

import contextlib
import http.client
import json
import os
import ssl
import subprocess
import tempfile
from pathlib import Path

import processes
from moving_files import expanded, read_files
from processes import BIN, UNSHARE, loopback_network, run, wait_for
from tenant import Account


def inline(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key} = {inline(it)}" for key, it in value.items()) + "}"
    return f"[{', '.join(map(inline, value))}]" if isinstance(value, list) else json.dumps(value)


def toml(settings, prefix=""):
    return "".join(
        toml(value, f"{key}.") if isinstance(value, dict) else f"{prefix}{key} = {inline(value)}\n"
        for key, value in settings.items()
    )


def read_events(directory):
    """The events of all files under a directory, which a front end may be compressing or moving."""
    files = sorted(read_files(directory, "**/*.jsonl", "**/*.jsonl.gz").items(), key=lambda it: it[0].name)
    # A segment's compressed part replaces the segment.
    texts = {path.name.split(".")[0]: expanded(path, content) for path, content in files}
    events = [json.loads(line) for text in texts.values() for line in text.split(b"\n")[:-1]]
    return sorted(events, key=lambda event: event["eventTime"])


class FrontEnd:
    def __init__(self, cloud, index):
        self.cloud = cloud
        self.address = f"127.{cloud.network}.1.1:{8443 + index}"
        self.url = f"https://{self.address}"
        self.config = cloud.directory / f"cloud-{index}.toml"
        self.log = cloud.directory / f"log-{index}"
        self.process = None
        # A command that ends by executing its arguments, and further environment variables.
        self.wrapper, self.environment = [], {}
        self.configure()

    def configure(self):
        self.config.write_text(toml(self.cloud.settings | {"listen": self.address}))
        # As `dev` does. Unlike `disk_encrypted`, it is no error for the programs of earlier releases.
        if self.cloud.is_disposable:
            (self.cloud.directory / "created-by-dev-up").touch()

    def rename_host(self, name):
        """Gives its next process a host name of its own, as on another machine."""
        self.wrapper = [*UNSHARE, "--uts", "sh", "-ec", f'hostname {name}; exec "$@"', "sh"]

    def start(self, wait=True):
        """Starts with the current `cloud.settings`."""
        self.configure()
        with open(self.log, "a") as log:
            command = [*self.wrapper, BIN / "casemate-cloud", "serve", "--config", self.config]
            self.process = subprocess.Popen(command, stderr=log, env=os.environ | self.environment)
        if wait:
            wait_for(self.is_healthy, self.log.read_text)

    def is_healthy(self):
        assert self.process.poll() is None, self.log.read_text()
        with contextlib.suppress(OSError):
            return self.request("GET", "/healthz")[0] == 200
        return False

    def health(self, path="/healthz"):
        """The HTTP status and the `status` member, or `None` if nothing listens."""
        with contextlib.suppress(ConnectionError):
            code, body = self.request("GET", path)
            return code, json.loads(body)["status"]
        return None

    def metrics(self):
        """The samples by name and labels, without the prefix."""
        lines = self.request("GET", "/metrics")[1].splitlines()
        samples = (line.removeprefix("casemate_cloud_").rsplit(" ", 1) for line in lines if not line.startswith("#"))
        return {name: float(value) for name, value in samples}

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def request(self, method, path, body=None, headers=None):
        """Returns the status and the body."""
        context = ssl.create_default_context(cafile=self.cloud.ca)
        with contextlib.closing(http.client.HTTPSConnection(self.address, context=context, timeout=30)) as connection:
            connection.request(method, path, body, headers or {})
            response = connection.getresponse()
            return response.status, response.read().decode(errors="replace")


class Cloud(contextlib.ExitStack):
    """A context manager. Keyword arguments are keys and tables of cloud.toml."""

    # Whether `status` should say nothing of its secrets in plaintext.
    is_disposable = True
    # Whether it is created with `--trial`, and so needs neither a seal nor a backup store.
    is_trial = True

    def __init__(self, front_ends=1, hsms=None, network=None, **settings):
        super().__init__()
        self.network = self.enter_context(loopback_network(network))
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="casemate-cloud-")))
        self.ca = self.directory / "api-ca.crt"
        self.recovery_key = self.directory / "recovery.key"
        # The `fips` stage runs tests on installations in FIPS mode.
        self.fips = "CASEMATE_TEST_FIPS" in os.environ
        defaults = {"directory": ".", "network": f"127.{self.network}.128.0/17", "service_hsms": 1, "service_password_rounds": 1000}
        hsms = defaults | (hsms or {})
        kms = {"writes_per_second": 0, "rsa_generations_per_second": 0}
        self.settings = {"hsms": hsms, "kms": kms, "limits": {"requests_per_second": 0}} | settings
        self.front_ends = [FrontEnd(self, index) for index in range(front_ends)]
        # With several, calls go to one that does not run the reconciler.
        self.front_end = self.front_ends[-1]
        self.callback(self.stop)

    def __enter__(self):
        try:
            self.initialize()
            for front_end in self.front_ends:
                front_end.start()
        except BaseException:
            self.close()
            raise
        return self

    def initialize(self):
        self.init("--recovery-key", self.recovery_key, *(["--fips"] if self.fips else []))

    def init(self, *arguments, **options):
        # The previous release, whose programs some tests put into `BIN`, has no such option.
        trial = ["--trial"] if self.is_trial and BIN is processes.BIN else []
        return self.command("installation", "init", *trial, *arguments, **options)

    def stop(self):
        for front_end in self.front_ends:
            front_end.kill()
        # pytest shows this only for a failed test.
        for log in [*self.directory.glob("log-*"), *self.directory.glob("instances/*/log")]:
            print(f"--- {log}", *log.read_text().splitlines()[-10:], sep="\n")
        done = self.command("installation", "stop-hsms", check=False)
        assert done.returncode == 0 or "there is no installation" in done.stderr, done.stdout + done.stderr

    def command(self, name, *arguments, **options):
        return run(BIN / "casemate-cloud", name, "--config", self.front_ends[0].config, *arguments, **options)

    def create_account(self):
        created = json.loads(self.command("account", "create").stdout)
        return Account(self, created["Account"], created)

    def events(self):
        return read_events(self.directory / "events")

"""`casemate-cloud dev run` on a free port."""

import base64
import contextlib
import http.client
import os
import subprocess
import types

from processes import BIN
from tenant import Account

ROOT_KEY = {"CASEMATE_DEV_ACCESS_KEY_ID": "test", "CASEMATE_DEV_SECRET_ACCESS_KEY": "it's:secret"}


class DevCloud(contextlib.AbstractContextManager):
    """Starts at once. `ready` waits for it."""

    def __init__(self, directory, network, *arguments, env=ROOT_KEY, listen=None):
        self.directory, self.ca, self.log = directory, directory / "api-ca.crt", directory.with_suffix(".log")
        options = ["--dir", directory, "--network", str(network), "--http", "--listen", listen or f"127.{network}.1.1:0"]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                [BIN / "casemate-cloud", "dev", "run", *options, *arguments], stdout=subprocess.PIPE, stderr=log, text=True, env=os.environ | env
            )

    def __exit__(self, *_):
        with self.process:
            self.process.terminate()

    def ready(self, credentials=None):
        """Returns the root user."""
        line = self.process.stdout.readline()
        assert line.startswith("The local cloud is ready at "), self.log.read_text()
        self.front_end = types.SimpleNamespace(url=line.split()[-1])
        key = dict(zip(["AccessKeyId", "SecretAccessKey"], credentials or ROOT_KEY.values(), strict=True))
        return Account(self, self.process.stdout.readline().split()[-1], key)

    def request(self, method, path, credentials=()):
        """Returns the status and the body."""
        headers = {"Authorization": "Basic " + base64.b64encode(":".join(credentials).encode()).decode()} if credentials else {}
        with contextlib.closing(http.client.HTTPConnection(self.front_end.url.removeprefix("http://"), timeout=300)) as connection:
            connection.request(method, path, headers=headers)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def reset(self, credentials=None):
        status, text = self.request("POST", "/_casemate/reset", credentials or ROOT_KEY.values())
        assert status == 200, text

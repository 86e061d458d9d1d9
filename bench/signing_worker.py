"""A PKCS#11 application for the benchmarks that set up their own clusters."""

import contextlib
import json
import os
import subprocess
from collections.abc import Callable

from processes import BIN
from tenant import USER, Cluster

Figures = dict[str, float]


def signer(stack: contextlib.ExitStack, cluster: Cluster, operation: str = "sign-p256") -> Callable[[int, int], Figures]:
    """Starts a worker of the core benchmark on the cluster's client machine."""
    command, env = [*cluster.wrapper, BIN / "casemate-bench", "worker"], os.environ | {"CASEMATE_CONFIG": str(cluster.config)}
    worker = stack.enter_context(subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1))
    print(json.dumps({"Module": {"path": str(BIN / "libcasemate_pkcs11.so"), "pin": USER["CASEMATE_PIN"], "among": 1, "kind": "Aes256"}}), file=worker.stdin)

    def measure(threads: int, milliseconds: int) -> Figures:
        assert worker.stdout
        shape = {"threads": threads, "milliseconds": milliseconds}
        print(json.dumps({"operation": operation, "shape": shape, "remains": "Removed", "server": []}), file=worker.stdin)
        return json.loads(worker.stdout.readline())["Measured"]

    return measure

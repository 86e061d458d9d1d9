"""Times the jobs around a signature through PKCS#11, beside SoftHSM2 in process and behind p11-kit."""

import argparse
import contextlib
import subprocess
import sys
import sysconfig
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from fairness import cpu_ms
from gateways import Cluster
from processes import BIN, run, wait_for
from regression import PKCS11_OPTIONS, compile_c
from turns import ROUNDS, in_turn
from verdict import exit_code

SOFTHSM = "/usr/lib/softhsm/libsofthsm2.so"
P11_KIT = f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}/pkcs11/p11-kit-client.so"
PIN = "app:app-password"
# A job that leaves keys behind comes last, because SoftHSM2's searches read every key.
JOBS = {
    "sign-once": "a short-lived process signs once",
    "envelope": "unwrap a session key, encrypt 1 KiB, destroy the key",
    "generated-envelope": "the same with a generated key and ECB",
    "list": "list 30 keys, with a login for each",
    "wrap": "AES key wrap",
    "wrap-after-query": "the same after a length query",
    "unwrap": "unwrap and destroy a key that is not sensitive",
    "ctr": "AES-CTR 16 KiB",
    "ecb": "AES-ECB 16 KiB",
    "large": "AES-GCM 1 MiB",
    "new-pair": "a new token pair, its public attributes, a signature",
}
# p11-kit's remoting refuses AES key wrap and CBC, so this job stands in for `envelope` there.
REMOTED_JOB = "generated-envelope"


@dataclass(frozen=True)
class Cost:
    """Microseconds for each job."""

    time: float
    cpu: float


@dataclass
class System:
    name: str
    module: str | Path
    environment: dict[str, str]
    servers: list[int]

    def measure(self, program: Path, job: str, seconds: float) -> Cost:
        before = sum(map(cpu_ms, self.servers))
        done, elapsed, own_cpu = map(float, run(program, self.module, PIN, job, seconds, env=self.environment).stdout.split())
        server_cpu = (sum(map(cpu_ms, self.servers)) - before) / 1000
        return Cost(elapsed / done * 1e6, (own_cpu + server_cpu) / done * 1e6)


def softhsm_token(directory: Path) -> dict[str, str]:
    (directory / "tokens").mkdir(parents=True)
    configuration = directory / "softhsm2.conf"
    configuration.write_text(f"directories.tokendir = {directory}/tokens\nlog.level = ERROR\n")
    environment = {"SOFTHSM2_CONF": str(configuration)}
    run("softhsm2-util", "--init-token", "--free", "--label", "bench", "--so-pin", PIN, "--pin", PIN, env=environment)
    return environment


def remoted(stack: contextlib.ExitStack, directory: Path) -> System:
    """The server forks for each client, so only its rate is measured."""
    environment, socket = softhsm_token(directory), directory / "socket"
    command = ["env", *map("=".join, environment.items()), "p11-kit", "server", "--foreground", "--name", str(socket)]
    server = stack.enter_context(subprocess.Popen([*command, "--provider", SOFTHSM, "pkcs11:token=bench"], stdout=subprocess.DEVNULL))
    stack.callback(server.terminate)
    wait_for(socket.exists)
    return System("p11-kit", P11_KIT, {"P11_KIT_SERVER_ADDRESS": f"unix:path={socket}"}, [])


def measure(module: Path, rounds: int, seconds: float) -> dict[tuple[str, str], Cost]:
    """Returns the median cost by job and system."""
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(hsms=1))
        program = compile_c("jobs.c", cluster.directory / "jobs", *PKCS11_OPTIONS)
        systems = [
            System("Casemate", module, {"CASEMATE_CONFIG": str(cluster.config)}, cluster.pids()),
            System("SoftHSM2", SOFTHSM, softhsm_token(cluster.directory / "softhsm"), []),
            remoted(stack, cluster.directory / "p11-kit"),
        ]
        for system in systems:
            system.measure(program, "prepare", 0)

        samples: dict[tuple[str, str], list[Cost]] = {}
        for job in JOBS:
            for system in in_turn(systems if job == REMOTED_JOB else systems[:2], rounds):
                samples.setdefault((job, system.name), []).append(system.measure(program, job, 0 if job == "sign-once" else seconds))
    return {key: Cost(median(it.time for it in costs), median(it.cpu for it in costs)) for key, costs in samples.items()}


def report(costs: dict[tuple[str, str], Cost]) -> bool:
    print("| microseconds for each job | Casemate | its CPU time | SoftHSM2 in process | its CPU time |\n| --- | ---: | ---: | ---: | ---: |")
    for job, name in JOBS.items():
        ours, theirs = costs[job, "Casemate"], costs[job, "SoftHSM2"]
        print(f"| {name} | {ours.time:,.0f} | {ours.cpu:,.0f} | {theirs.time:,.0f} | {theirs.cpu:,.0f} |")

    def cpu(job: str, system: str = "Casemate") -> float:
        return costs[job, system].cpu

    ratios = {
        "envelope: CPU time against SoftHSM2 in process": (cpu("envelope") / cpu("envelope", "SoftHSM2"), 3),
        "with a generated key: time against SoftHSM2 behind p11-kit": (costs[REMOTED_JOB, "Casemate"].time / costs[REMOTED_JOB, "p11-kit"].time, 0.5),
        "a short-lived process: CPU time against SoftHSM2": (cpu("sign-once") / cpu("sign-once", "SoftHSM2"), 2),
        "a wrap with a length query against one without: CPU time": (cpu("wrap-after-query") / cpu("wrap"), 1.2),
        "ECB against CTR: CPU time": (cpu("ecb") / cpu("ctr"), 1.1),
    }
    print("\n| ratio | reached | at most |\n| --- | ---: | ---: |")
    for name, (reached, target) in ratios.items():
        print(f"| {name} | {reached:.2f} | {target} |")
    return all(reached <= target for reached, target in ratios.values())


if __name__ == "__main__":
    parser = argparse.ArgumentParser("bench/run jobs", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="run once, without judging")
    parser.add_argument("--module", type=Path, default=BIN / "libcasemate_pkcs11.so", help="another PKCS#11 module, such as the packaged one")
    arguments = parser.parse_args()
    is_met = report(measure(arguments.module, 1, 0.05) if arguments.quick else measure(arguments.module, ROUNDS, 1))
    sys.exit(exit_code(is_met or arguments.quick))

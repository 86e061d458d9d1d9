"""The HSM daemons of a test's installation, and the faults that befall them."""

import contextlib
import os
import re
import shutil
import signal
from pathlib import Path

from moving_files import read_files
from processes import BIN, run, wait_for
from tenant import USER


def instances(cloud, slot=""):
    return sorted((cloud.directory / "instances").glob(f"{slot}*"))


def instance(cloud, slot):
    """The directory of the daemon with this HsmId."""
    (only,) = instances(cloud, slot)
    return only


def running(cloud):
    """The process ids and directories of this installation's daemons, with or without a pid file."""
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            config = Path(os.fsdecode((process / "cmdline").read_bytes().rstrip(b"\0").split(b"\0")[-1]))
            if config.name == "hsmd.toml" and config.is_relative_to(cloud.directory):
                found[int(process.name)] = config.parent
    return found


def pid(directory):
    return int((directory / "pid").read_text())


@contextlib.contextmanager
def frozen(directories):
    processes = [pid(directory) for directory in directories]
    try:
        for process in processes:
            os.kill(process, signal.SIGSTOP)
        yield
    finally:
        for process in processes:
            with contextlib.suppress(ProcessLookupError):
                os.kill(process, signal.SIGCONT)


def freeze(*processes):
    """Stops processes, so that their directories can be deleted."""
    for process in processes:
        os.kill(process, signal.SIGSTOP)

    # A thread that is still in a system call can create another file.
    def have_stopped():
        threads = read_files(Path("/proc"), *(f"{process}/task/*/stat" for process in processes))
        return all(stat.rsplit(b") ", 1)[1][0] in b"TZ" for stat in threads.values())

    wait_for(have_stopped)


def lose(*directories):
    """Kills daemons together with their disks."""
    processes = [pid(directory) for directory in directories]
    freeze(*processes)
    for process, directory in zip(processes, directories, strict=True):
        shutil.rmtree(directory / "data")
        os.kill(process, signal.SIGKILL)


def wait_for_replacement(cluster, directory, hsms):
    wait_for(lambda: not directory.exists(), cluster.describe)
    slot = directory.name.rsplit("-", 1)[0]
    wait_for(lambda: any((new / "data/module.sealed").exists() for new in instances(cluster.account.cloud, slot)), cluster.describe)
    return cluster.wait("ACTIVE", hsms)


def steps(cloud, cluster=r"\S+"):
    """The (instance, step) pairs that the reconciler has logged."""
    logs = "".join(front_end.log.read_text() for front_end in cloud.front_ends)
    return re.findall(rf"maintenance cluster={cluster} instance=(\S+) step=(\S+)\n", logs)


def restart(cloud, **hsms):
    """Restarts the only front end with other `[hsms]` settings."""
    cloud.front_end.kill()
    cloud.settings["hsms"] |= hsms
    cloud.front_end.start()


def generate_key(cluster, label):
    cluster.casemate("key", "generate-symmetric", "aes", "--label", label, "--key-length-bytes", 32, env=USER)


def add_data(cluster, size):
    """Adds data objects of that many bytes."""
    # pkcs11-tool reads at most 5,000 bytes of a value, so the size is in another attribute.
    (data := cluster.directory / "data").write_text("value")
    for done in range(0, size, 62_500):
        pkcs11_tool(cluster, "--write-object", data, "--type", "data", "--private", "--application-label", "a" * min(size - done, 62_500))


def data_size(cluster):
    """The bytes that `add_data` has added."""
    return sum(map(len, re.findall(r"application: +'(a+)'", pkcs11_tool(cluster, "--list-objects", "--type", "data"))))


def pkcs11_tool(cluster, *arguments):
    tool = ["pkcs11-tool", "--module", BIN / "libcasemate_pkcs11.so", "--login", "--pin", USER["CASEMATE_PIN"]]
    return run(*tool, *arguments, env={"CASEMATE_CONFIG": str(cluster.config)}).stdout


def has_key(cluster, label):
    return label in cluster.casemate("key", "list", "--filter", f"attr.label={label}", env=USER).stdout


def delete_hsms(cluster, wait=True):
    for hsm in cluster.describe()["Hsms"]:
        cluster.account.hsm.delete_hsm(ClusterId=cluster.id, HsmId=hsm["HsmId"])
    if wait:
        wait_for(lambda: not cluster.describe()["Hsms"], cluster.describe)


def revive(cluster):
    """Gives a cluster without HSMs its first one, which restores a backup."""
    cluster.create_hsm()
    cluster.wait("ACTIVE", 1)
    cluster.configure()


def clone(source):
    newest = max(source.backups(), key=lambda backup: backup["CreateTimestamp"])
    cluster = source.account.create_cluster(SourceBackupId=newest["BackupId"])
    cluster.ca, cluster.ca_key = source.ca, source.ca_key
    cluster.wait("ACTIVE", 0)
    return cluster

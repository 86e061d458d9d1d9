"""Reads and prepares this machine's PostgreSQL data while Patroni does not."""

import signal
import subprocess
import tempfile
import time
from pathlib import Path

from database_cluster import RefusedError
from database_rules import Position

DATA = Path("/var/lib/postgresql/casemate")
CRASHED_PRIMARY = ("in production", "shutting down", "in crash recovery")


def program(name: str) -> str:
    """The path of a program of the data's version of PostgreSQL."""
    return f"/usr/lib/postgresql/{(DATA / 'PG_VERSION').read_text().strip()}/bin/{name}"


def run_program(name: str, *arguments: str, timeout: int | None = 5) -> str | None:
    """Returns its output if it succeeds."""
    try:
        return subprocess.run([program(name), *arguments], capture_output=True, text=True, env={}, timeout=timeout, check=True).stdout
    except (OSError, subprocess.SubprocessError):
        return None


def control_data(timeout: int | None = 5) -> dict[str, str]:
    lines = (run_program("pg_controldata", str(DATA), timeout=timeout) or "").splitlines()
    return {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}


def stored_position() -> Position | None:
    """The position of a server that takes no connections, for example because it lacks the WAL that would make it consistent."""
    values = control_data()
    if not values:
        return None
    offsets = [values[it].split("/") for it in ("Latest checkpoint location", "Minimum recovery ending location")]
    timelines = [int(values[it]) for it in ("Latest checkpoint's TimeLineID", "Min recovery ending loc's timeline")]
    return max(timelines), max(int(high, 16) << 32 | int(low, 16) for high, low in offsets)


def first_line(path: Path) -> str:
    try:
        return path.read_text(errors="replace").partition("\n")[0]
    except OSError:
        return ""


def is_crashed_primary() -> bool:
    return control_data(timeout=None).get("Database cluster state") in CRASHED_PRIMARY


def recover_as_standby() -> None:
    """Replays a crashed primary's WAL without adding to it.

    Patroni's own crash recovery ends with a checkpoint in a new segment. An older disk would then seem up to 16 MB newer than it is.
    """
    last_pid = "".join(filter(str.isdigit, first_line(DATA / "postmaster.pid")))
    if not is_crashed_primary() or first_line(Path("/proc", last_pid, "comm")) == "postgres":
        return
    print("Recovering the former primary as a standby.")
    (DATA / "standby.signal").touch()
    if not last_pid:
        (DATA / "postmaster.pid").unlink(missing_ok=True)
    # A power cut can have emptied the configuration files, which Patroni writes again.
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "hba").write_text("local all all reject\n")
        files = ["--config_file=/dev/null", "--ident_file=/dev/null", f"--hba_file={directory}/hba", f"--unix_socket_directories={directory}"]
        command = [program("postgres"), "-D", str(DATA), *files, "--listen_addresses=", "--hot_standby=off", "--wal_keep_size=1TB"]
        # After a reboot, another process can have the id that is in the lock file.
        with subprocess.Popen(command, cwd="/", env={"PG_GRANDPARENT_PID": last_pid}) as server:
            while server.poll() is None and is_crashed_primary():
                time.sleep(0.2)
            server.send_signal(signal.SIGINT)
    if is_crashed_primary():
        raise RefusedError("PostgreSQL cannot recover its data; `casemate-cloud status` names the command that rebuilds this machine")

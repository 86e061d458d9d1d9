"""PostgreSQL with two standbys, and the ways in which it loses writes or is busy.

A commit waits for either standby. Only one of them is ever promoted, and the other lets it lag.
"""

import contextlib
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Self

from postgres import Postgres
from processes import run, wait_for

NAME = "casemate"
PORT, POOL_SIZE = 5432, 8
# Enough for the pools of both front ends and of a command. A front end that leaves server processes behind soon uses up the rest.
SETTINGS = {"shared_buffers": "16MB", "max_connections": 50}
# The logins of the front ends. No limit on connections applies to the superuser, as whom the operator logs in.
ROLES = ("first_front_end", "second_front_end")
UNLIMITED = -1


def url_of(role: str, servers: Sequence[tuple[str, int]]) -> str:
    hosts = ",".join(f"{address}:{port}" for address, port in servers)
    return f"postgres://{role}@{hosts}/{NAME}?sslmode=disable&pool_size={POOL_SIZE}"


class ReplicatedDatabase(contextlib.ExitStack):
    """A context manager. The servers swap their two addresses at each failover."""

    def __init__(self, first: str, second: str) -> None:
        super().__init__()
        self.addresses = (first, second)
        self.servers = [(address, PORT) for address in self.addresses]
        self.url = url_of("casemate", self.servers)
        self.connection_limit = UNLIMITED
        # Held during a failover, when there is no primary on which to set that limit.
        self.primary_lock = threading.RLock()
        # Counts the total losses. A lagging standby or a dump does not outlast one.
        self.epoch = 0
        self.standby: Postgres | None = None
        self.other_standby = self.enter_context(contextlib.ExitStack())

    def __enter__(self) -> Self:
        self.primary = Postgres(self.addresses[0], **SETTINGS).__enter__()
        self.callback(lambda: self.primary.__exit__())
        self.callback(self.drop_standby)
        self.primary.sql(f"CREATE DATABASE {NAME}")
        for role in ROLES:
            # The superuser then owns every table, whoever creates it.
            self.primary.sql(f"CREATE ROLE {role} LOGIN IN ROLE casemate; ALTER ROLE {role} SET role = casemate")
        self.primary.set("synchronous_standby_names", "ANY 1 (*)")
        self.renew_both_standbys()
        return self

    def local_url(self, name: str) -> str:
        return self.primary.url.replace("/postgres?", f"/{name}?")

    def drop_standby(self) -> None:
        if self.standby:
            self.standby.__exit__()
            self.standby = None

    def renew_standby(self) -> None:
        self.drop_standby()
        (address,) = set(self.addresses) - {self.primary.address}
        self.standby = Postgres(address, primary=self.primary, **SETTINGS).__enter__()

    def renew_both_standbys(self) -> None:
        self.other_standby.close()
        self.other_standby.enter_context(Postgres(primary=self.primary, **SETTINGS))
        self.renew_standby()

    def standby_frozen(self) -> contextlib.AbstractContextManager[None]:
        """Does nothing while replication is stopped for a failover."""
        assert self.standby
        return self.standby.frozen() if Path(self.standby.directory, "data/postmaster.pid").exists() else contextlib.nullcontext()

    @contextlib.contextmanager
    def refusing_changes_of_keys(self) -> Iterator[None]:
        run("psql", "-Xc", "ALTER TABLE kms_keys ADD CONSTRAINT fault CHECK (false) NOT VALID", self.local_url(NAME))
        try:
            yield
        finally:
            run("psql", "-Xc", "ALTER TABLE kms_keys DROP CONSTRAINT fault", self.local_url(NAME))

    def lock_table(self, table: str) -> subprocess.Popen[str]:
        """Returns the session that has the lock, as a context manager. A failover or a rollback ends that session early."""
        command = ["psql", "-XAtq", "--set=ON_ERROR_STOP=1", self.local_url(NAME)]
        session = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert session.stdin and session.stdout

        print(f"BEGIN; LOCK TABLE {table}; SELECT 'locked';", file=session.stdin, flush=True)
        answer = session.stdout.readline()
        assert answer == "locked\n", f"cannot lock {table}"
        return session

    @contextlib.contextmanager
    def limiting_connections(self, limit: int) -> Iterator[None]:
        """The limit applies to each front end. The connections that it has already stay open."""
        self.set_connection_limit(limit)
        try:
            yield
        finally:
            self.set_connection_limit(UNLIMITED)

    def set_connection_limit(self, limit: int) -> None:
        with self.primary_lock:
            self.connection_limit = limit
            self.primary.sql("".join(f"ALTER ROLE {role} CONNECTION LIMIT {limit};" for role in ROLES))

    def stop_replication(self) -> float:
        """Returns a time before which the standby has every write."""
        standby = self.standby
        assert standby
        now, position = time.time(), self.primary.sql("SELECT pg_current_wal_lsn()")
        wait_for(lambda: standby.sql(f"SELECT pg_last_wal_replay_lsn() >= '{position}'") == "t")
        standby.kill()
        return now

    def fail_over(self) -> None:
        """The primary is lost with its disk, while replication is stopped."""
        assert self.standby
        with self.primary_lock:
            lost, self.primary, self.standby = self.primary, self.standby, None
            lost.__exit__()
            self.primary.start()
            self.primary.promote()
            self.renew_both_standbys()

            # The standby has the limit from when its replication stopped.
            self.set_connection_limit(self.connection_limit)

    def dump(self, file: Path) -> float:
        """Returns a time before which the dump has every write."""
        now = time.time()
        run("pg_dump", "--format=custom", "--file", file, self.local_url(NAME))
        return now

    def load(self, dump: Path) -> None:
        """Prepares `replace`, which then takes only a moment."""
        self.primary.sql("CREATE DATABASE next")
        run("pg_restore", "--single-transaction", "--dbname", self.local_url("next"), dump)

    def replace(self) -> None:
        self.primary.sql(f"DROP DATABASE {NAME} WITH (FORCE)")
        self.primary.sql(f"ALTER DATABASE next RENAME TO {NAME}")

    def lose(self) -> None:
        """Leaves an empty database."""
        self.epoch += 1
        self.primary.sql("CREATE DATABASE next")
        self.replace()
        self.renew_standby()

"""PostgreSQL with two standbys, and the ways in which it loses writes.

A commit waits for either standby. Only one of them is ever promoted, and the other lets it lag.
"""

import contextlib
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Self

from postgres import Postgres
from processes import run, wait_for

NAME = "casemate"
SETTINGS = {"shared_buffers": "16MB", "max_connections": 100}


class ReplicatedDatabase(contextlib.ExitStack):
    """A context manager. The servers swap their two addresses at each failover."""

    def __init__(self, first: str, second: str) -> None:
        super().__init__()
        self.addresses, self.url = (first, second), f"postgres://casemate@{first},{second}/{NAME}?sslmode=disable&pool_size=8"
        # Counts the total losses. A lagging standby or a dump does not outlast one.
        self.epoch = 0
        self.standby: Postgres | None = None
        self.other_standby = self.enter_context(contextlib.ExitStack())

    def __enter__(self) -> Self:
        self.primary = Postgres(self.addresses[0], **SETTINGS).__enter__()
        self.callback(lambda: self.primary.__exit__())
        self.callback(self.drop_standby)
        self.primary.sql(f"CREATE DATABASE {NAME}")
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
        lost, self.primary, self.standby = self.primary, self.standby, None
        lost.__exit__()
        self.primary.start()
        self.primary.promote()
        self.renew_both_standbys()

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

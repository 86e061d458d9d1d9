"""An installation in which each front end has its own URL of the database."""

from collections.abc import Sequence
from subprocess import CompletedProcess
from typing import Any

from installation import FrontEnd, toml
from pool import Host, Pool
from processes import BIN, run


class LinkedFrontEnd(FrontEnd):
    def __init__(self, cloud: Pool, index: int, database_url: str) -> None:
        self.database_url = database_url
        self.direct_config = cloud.directory / f"direct-{index}.toml"
        super().__init__(cloud, index)

    def configure(self) -> None:
        super().configure()
        settings = self.cloud.settings | {"listen": self.address}
        self.direct_config.write_text(toml(settings))
        self.config.write_text(toml(settings | {"database": self.database_url}))


class LinkedPool(Pool):
    """The operator's commands use the setting `database`, so that a link carries only the traffic of its front end."""

    def __init__(self, hosts: list[Host], database_urls: Sequence[str], **settings: Any) -> None:
        super().__init__(hosts, **settings)
        self.front_ends = [LinkedFrontEnd(self, index, url) for index, url in enumerate(database_urls)]
        self.front_end = self.front_ends[-1]

    def command(self, name: str, *arguments: object, **options: Any) -> CompletedProcess[str]:
        return run(BIN / "casemate-cloud", name, "--config", self.front_ends[0].direct_config, *arguments, **options)

"""Applies Patroni's settings, waits until PostgreSQL can lose a server, and creates Casemate's role and database."""

import json
from typing import Any

from ansible.module_utils.casemate_machines import check_failover
from ansible.module_utils.casemate_system import retry, run, serve

IDENTITY = "/etc/casemate/patroni.pem"
TLS = f"sslmode=verify-full sslrootcert=/etc/casemate/ca.crt sslcert={IDENTITY} sslkey={IDENTITY}"
# Each statement, after the query that finds its result.
SET_UP = [
    ("SELECT 1 FROM pg_roles WHERE rolname = 'casemate'", "CREATE ROLE casemate LOGIN"),
    ("SELECT 1 FROM pg_database WHERE datname = 'casemate'", "CREATE DATABASE casemate OWNER casemate ENCODING 'UTF8' TEMPLATE template0"),
    ("SELECT 1 WHERE NOT has_database_privilege('public', 'casemate', 'CONNECT')", "REVOKE ALL ON DATABASE casemate FROM PUBLIC"),
    ("SELECT 1 WHERE pg_has_role('casemate', 'pg_read_all_stats', 'MEMBER')", "GRANT pg_read_all_stats TO casemate"),
]


def on_primary(members: list[str], statement: str) -> list[str]:
    server = f"host={','.join(members)} user=postgres target_session_attrs=read-write connect_timeout=5 {TLS}"
    return run("psql", "--no-psqlrc", "--no-align", "--tuples-only", "--command", statement, server).split()


def converge(members: list[str], settings: dict[str, Any] | None) -> dict[str, Any]:
    changed = bool(settings and retry(lambda: run("/usr/local/sbin/casemate-database", "configure", stdin=json.dumps(settings))))
    retry(check_failover, steady_seconds=1)
    for query, statement in SET_UP:
        if not on_primary(members, query):
            on_primary(members, statement)
            changed = True
    return {"changed": changed}


if __name__ == "__main__":
    serve(converge, members={"type": "list", "elements": "str", "required": True}, settings={"type": "dict"})

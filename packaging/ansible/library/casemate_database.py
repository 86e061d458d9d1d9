"""Waits until PostgreSQL can lose a server, and creates Casemate's role and database."""

from typing import Any

from ansible.module_utils.casemate_system import StepError, retry, run, serve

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


def check_replication(members: list[str]) -> None:
    standbys = on_primary(members, "SELECT sync_state FROM pg_stat_replication WHERE state = 'streaming' AND application_name <> 'pg_basebackup'")
    if len(standbys) < len(members) - 1 or "sync" not in standbys:
        raise StepError(f"PostgreSQL needs {len(members) - 1} standbys, one of them synchronous, but has {standbys}; see `journalctl -u patroni`")


def converge(members: list[str], steady_seconds: int) -> dict[str, Any]:
    retry(lambda: check_replication(members), steady_seconds)
    changed = False
    for query, statement in SET_UP:
        if not on_primary(members, query):
            on_primary(members, statement)
            changed = True
    return {"changed": changed}


if __name__ == "__main__":
    serve(converge, members={"type": "list", "elements": "str", "required": True}, steady_seconds={"type": "int", "default": 0})

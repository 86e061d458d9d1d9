#!/usr/bin/env python3
"""Copies the first version of each object under an S3 URL into a new directory, also of deleted and replaced objects.

Casemate writes every object once, so this undoes what others have done to a bucket with Object Lock.
It needs boto3, takes the endpoint and the credentials from AWS's variables, and changes nothing in the bucket.
"""

import argparse
import errno
import os
import sys
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import boto3

# An intruder's object can have the name of a folder, lie below another object, or have a name that no file can have.
NAME_ERRORS = (errno.EEXIST, errno.EISDIR, errno.ENOTDIR, errno.ENAMETOOLONG, errno.EINVAL)
# How backups begin. A restore verifies their signatures, and the front end may have written some since the intrusion.
SIGNED = b"CSMTOBJ1"


def first_versions(s3: Any, bucket: str, prefix: str) -> list[dict[str, Any]]:
    """Oldest first, so that a later object cannot take the place of an earlier one's folder."""
    pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket, Prefix=prefix)
    # A key's versions are listed from the newest to the oldest.
    first = {it["Key"]: it for page in pages for it in page.get("Versions", []) if it["Size"]}
    return sorted(first.values(), key=lambda it: it["LastModified"])


def looks_like_backup(s3: Any, bucket: str, version: dict[str, Any]) -> bool:
    start = s3.get_object(Bucket=bucket, Key=version["Key"], VersionId=version["VersionId"], Range=f"bytes=0-{len(SIGNED) - 1}")
    return bool(start["Body"].read() == SIGNED)


def create_file(directory: Path, name: str) -> Path:
    parts = name.split("/")
    if {"", ".", ".."} & set(parts) or "\0" in name:
        raise OSError(errno.EINVAL, "not a file's name")
    path = directory.joinpath(*parts)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch(exist_ok=False)
    return path


def copy(url: str, directory: Path, before: datetime) -> int:
    bucket, _, prefix = (url.removeprefix("s3://").rstrip("/") + "/").partition("/")
    s3, count = boto3.client("s3"), 0
    versions = [it for it in first_versions(s3, bucket, prefix) if it["LastModified"] < before or looks_like_backup(s3, bucket, it)]
    directory.mkdir(mode=0o700)
    for version in versions:
        try:
            path = create_file(directory, version["Key"].removeprefix(prefix))
        except OSError as error:
            if error.errno not in NAME_ERRORS:
                raise
            print(f"Skipped {version['Key']!r}: {error.strerror}", file=sys.stderr)
            continue
        with path.open("wb") as file:
            file.writelines(s3.get_object(Bucket=bucket, Key=version["Key"], VersionId=version["VersionId"])["Body"].iter_chunks(1 << 20))
        # `check trail` judges unsigned files by this time.
        os.utime(path, (version["LastModified"].timestamp(),) * 2)
        count += 1
        if version["LastModified"] >= before:
            print(f"Kept the later backup {version['Key']!r}", file=sys.stderr)
    return count


def parse_time(text: str) -> datetime:
    time = datetime.fromisoformat(text)
    return time if time.tzinfo else time.replace(tzinfo=UTC)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--before", type=parse_time, default="9999-01-01", metavar="TIME", help="leave out what was written since, except what begins like a backup")
    parser.add_argument("url", help="s3://BUCKET/PREFIX")
    parser.add_argument("directory", type=Path)
    arguments = parser.parse_args()
    print(f"Copied {copy(arguments.url, arguments.directory, arguments.before)} objects.")

"""Reading an account's event history."""

import json
import time
from typing import Any

from botocore.exceptions import ClientError


def request_id(response: dict) -> str:
    return response["ResponseMetadata"]["RequestId"]


def look_up(client: Any, attributes: dict[str, str] | None = None, **request: Any) -> list[dict]:
    """The events of all pages."""
    request["LookupAttributes"] = [{"AttributeKey": k, "AttributeValue": v} for k, v in (attributes or {}).items()]
    events: list[dict] = []
    while True:
        try:
            page = client.lookup_events(**request)
        except ClientError as error:
            if error.response["Error"]["Code"] != "ThrottlingException":
                raise
            time.sleep(0.1)
            continue
        events += page["Events"]
        if "NextToken" not in page:
            return events
        request["NextToken"] = page["NextToken"]


def records(client: Any, **attributes: str) -> list[dict]:
    """Whole events, newest first."""
    return [json.loads(event["CloudTrailEvent"]) for event in look_up(client, attributes)]


def request_ids(events: list[dict]) -> list[str]:
    return [json.loads(event["CloudTrailEvent"])["requestID"] for event in events]

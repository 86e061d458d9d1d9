"""An S3 server on loopback that keeps its objects in memory, delays each answer and counts the requests. It checks no signature."""

import asyncio
import bisect
import collections
import contextlib
import email.utils
import os
import re
import tempfile
import threading
import time
import uuid
from pathlib import Path
from urllib.parse import parse_qsl, unquote
from xml.sax.saxutils import escape, unescape

PAGE = 1000


def area(name):
    """The part of an installation that `BUCKET/KEY` belongs to."""
    if name.startswith("trail/"):
        return "digests" if "/CloudTrail-Digest" in name else "log files"
    return "event log" if name.startswith("backup/events") else "backups"


class MemoryS3(contextlib.ExitStack):
    """A context manager. Objects are named `BUCKET/KEY`, and the counters are by `area`."""

    def __init__(self, delay, address=("127.0.0.1", 0)):
        super().__init__()
        self.delay, self.address, self.is_down = delay, address, False
        self.objects, self.names, self.uploads = {}, [], set()
        self.requests, self.uploaded, self.waiting, self.most_waiting = (collections.Counter() for _ in range(4))

    def __enter__(self):
        self.credentials = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="casemate-s3-"))) / "credentials"
        self.credentials.write_text("aws_access_key_id = any\naws_secret_access_key = any\n")
        loop = asyncio.new_event_loop()
        server = loop.run_until_complete(asyncio.start_server(self.serve, *self.address))
        self.endpoint = f"http://{self.address[0]}:{server.sockets[0].getsockname()[1]}"
        thread = threading.Thread(target=loop.run_forever, daemon=True)
        thread.start()
        for step in [loop.close, server.close, thread.join, lambda: loop.call_soon_threadsafe(loop.stop)]:
            self.callback(step)
        self.callback(lambda: asyncio.run_coroutine_threadsafe(self.disconnect(server), loop).result())
        return self

    @staticmethod
    async def disconnect(server):
        """Ends the connections of a client that outlives the server, while their loop still runs."""
        server.close()
        connections = asyncio.all_tasks() - {asyncio.current_task()}
        for connection in connections:
            connection.cancel()
        await asyncio.gather(*connections, return_exceptions=True)

    def table(self, bucket):
        """The `[backup]` or the `[trail]` table."""
        return {"url": f"s3://{bucket}", "endpoint": self.endpoint, "allow_http": True, "credentials_file": str(self.credentials)}

    def save(self, directory):
        for name, (content, modified) in self.objects.items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_bytes(content)
            os.utime(directory / name, (modified, modified))

    def load(self, directory):
        self.objects = {str(it.relative_to(directory)): (it.read_bytes(), it.stat().st_mtime) for it in directory.rglob("*") if it.is_file()}
        self.names = sorted(self.objects)

    def files(self, wanted):
        """The compressed files of an area."""
        return {name: content for name, (content, _) in self.objects.copy().items() if area(name) == wanted and name.endswith(".gz")}

    async def serve(self, reader, writer):
        with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError, asyncio.CancelledError, ConnectionError):
            while True:
                first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")[:-2]
                (method, target, _), headers = first.split(), dict(line.lower().split(": ", 1) for line in lines)
                body = await reader.readexactly(int(headers.get("content-length", 0)))
                path, _, query = target.partition("?")
                name, query = unquote(path).strip("/"), dict(parse_qsl(query, keep_blank_values=True))
                counted = area(f"{name}/{query.get('prefix', '')}")
                self.requests[counted] += 1
                self.waiting[counted] += 1
                self.most_waiting[counted] = max(self.most_waiting[counted], self.waiting[counted])
                await asyncio.sleep(self.delay)
                self.waiting[counted] -= 1
                status, fields, content = self.answer(method, name, query, headers, body)
                head = f'HTTP/1.1 {status} -\r\netag: "0"\r\n{fields}content-length: {len(content)}\r\n\r\n'
                writer.write(head.encode() + (b"" if method == "HEAD" else content))

    def answer(self, method, name, query, headers, body):
        if self.is_down:
            return 503, "", b""
        if "list-type" in query:
            return 200, "", self.listing(f"{name}/", query).encode()
        if "uploads" in query or "uploadId" in query:
            return self.multipart(method, query.get("uploadId"))
        if method == "POST":
            return 200, "", self.delete(f"{name}/", body.decode()).encode()
        if method == "PUT":
            return self.put(name, headers, body), "", b""
        return self.get(name, headers) if name in self.objects else (404, "", b"")

    def multipart(self, method, upload):
        """Such an upload can be begun, continued and aborted, but it keeps no part."""
        if upload is None:
            self.uploads.add(upload := uuid.uuid4().hex)
            return 200, "", f"<InitiateMultipartUploadResult><UploadId>{upload}</UploadId></InitiateMultipartUploadResult>".encode()
        if upload not in self.uploads:
            return 404, "", b""
        if method == "DELETE":
            self.uploads.remove(upload)
        return 200, "", b""

    def put(self, name, headers, body):
        if name not in self.objects:
            bisect.insort(self.names, name)
        elif "if-none-match" in headers:
            return 412
        self.objects[name] = body, time.time()
        self.uploaded[area(name)] += len(body)
        return 200

    def get(self, name, headers):
        content, modified = self.objects[name]
        fields = f"last-modified: {email.utils.formatdate(modified, usegmt=True)}\r\n"
        if "range" not in headers:
            return 200, fields, content
        first, last = map(int, headers["range"].removeprefix("bytes=").split("-"))
        return 206, f"{fields}content-range: bytes {first}-{min(last, len(content) - 1)}/{len(content)}\r\n", content[first : last + 1]

    def delete(self, bucket, request):
        keys = re.findall("<Key>(.*?)</Key>", request)
        for name in (bucket + unescape(key) for key in keys):
            if self.objects.pop(name, None):
                self.names.remove(name)
        return "<DeleteResult>" + "".join(f"<Deleted><Key>{key}</Key></Deleted>" for key in keys) + "</DeleteResult>"

    def listing(self, bucket, query):
        prefix = bucket + query.get("prefix", "")
        after, files, folders, token = max(prefix, query.get("continuation-token", bucket + query.get("start-after", ""))), [], [], ""
        while (at := bisect.bisect(self.names, after)) < len(self.names) and (name := self.names[at]).startswith(prefix):
            if len(files) + len(folders) == PAGE:
                token = f"<NextContinuationToken>{escape(after)}</NextContinuationToken>"
                break
            if "delimiter" in query and (end := name.find("/", len(prefix)) + 1):
                folders.append(f"<CommonPrefixes><Prefix>{escape(name[len(bucket) : end])}</Prefix></CommonPrefixes>")
                after = name[:end] + "~"
            else:
                (content, modified), after = self.objects[name], name
                facts = f"<Size>{len(content)}</Size><LastModified>{time.strftime('%FT%TZ', time.gmtime(modified))}</LastModified>"
                files.append(f"<Contents><Key>{escape(name.removeprefix(bucket))}</Key>{facts}</Contents>")
        return f"<ListBucketResult>{token}{''.join(files + folders)}</ListBucketResult>"

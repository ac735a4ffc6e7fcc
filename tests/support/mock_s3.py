"""A small S3 server on loopback that fails on demand. `s3.py` has a real one."""

import itertools
import os
import re
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit


class Request(NamedTuple):
    method: str
    key: str
    query: dict
    headers: dict
    body: bytes


def error(status, code, message="refused by the test"):
    return status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode(), {}


class MockS3(ThreadingHTTPServer):
    """It has the bucket `backups`. `fault(request)` may return an `error`, which replaces the normal response."""

    def __init__(self, tls=None):
        super().__init__(("127.0.0.1", 0), _Handler)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.endpoint = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.objects, self.open_uploads, self.requests = {}, {}, []
        self.fault = lambda _request: None
        self._upload_ids = itertools.count(1)
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def handle_error(self, *args):
        if not isinstance(sys.exception(), ConnectionError):  # a client that aborts an upload hangs up
            super().handle_error(*args)

    def set_environment(self, monkeypatch):
        """Point this process and its children here. Even a client that ignored the keys would ask only this server."""
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            monkeypatch.delenv(name)
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
        monkeypatch.setenv("AWS_ENDPOINT_URL", self.endpoint)
        monkeypatch.setenv("AWS_METADATA_ENDPOINT", self.endpoint)

    def respond(self, request):
        self.requests.append(request._replace(body=b""))
        if refusal := self.fault(request):
            return refusal
        if "uploads" in request.query or "uploadId" in request.query:
            return self._multipart(request)
        if "list-type" in request.query:
            return self._list(request.query.get("prefix", ""), request.query.get("delimiter"))
        if request.method == "PUT":
            self.objects[request.key] = request.body
            return 200, b"", {}
        if request.method == "DELETE":
            self.objects.pop(request.key, None)
            return 204, b"", {}
        if request.method == "POST":
            return error(501, "NotImplemented")
        return self._get(request)

    def _get(self, request):
        data = self.objects.get(request.key)
        if data is None:
            return error(404, "NoSuchKey")
        if "range" not in request.headers:
            return 200, data, {}
        first, last = map(int, re.findall(r"[0-9]+", request.headers["range"]))
        part = data[first : last + 1]
        return 206, part, {"Content-Range": f"bytes {first}-{first + len(part) - 1}/{len(data)}"}

    def _list(self, prefix, delimiter):
        items = set()
        for key, data in list(self.objects.items()):
            if not key.startswith(prefix):
                continue
            folder, is_nested, _ = key.removeprefix(prefix).partition("/")
            if delimiter and is_nested:
                items.add(f"<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>")
            else:
                date = "<LastModified>2026-01-01T00:00:00Z</LastModified>"
                items.add(f"<Contents><Key>{key}</Key><Size>{len(data)}</Size>{date}</Contents>")
        return 200, f"<ListBucketResult>{''.join(sorted(items))}</ListBucketResult>".encode(), {}

    def _multipart(self, request):
        if "uploads" in request.query:
            upload_id = str(next(self._upload_ids))
            self.open_uploads[upload_id] = {}
            return 200, f"<Result><UploadId>{upload_id}</UploadId></Result>".encode(), {}
        upload_id = request.query["uploadId"]
        parts = self.open_uploads.get(upload_id)
        if parts is None:
            return error(404, "NoSuchUpload")
        if request.method == "PUT":
            parts[int(request.query["partNumber"])] = request.body
            return 200, b"", {}
        del self.open_uploads[upload_id]
        if request.method == "DELETE":
            return 204, b"", {}
        self.objects[request.key] = b"".join(parts[number] for number in sorted(parts))
        return 200, b"<Result><ETag>1</ETag></Result>", {}


class _Handler(BaseHTTPRequestHandler):
    def _serve(self):
        url = urlsplit(self.path)
        request = Request(
            method=self.command,
            key=unquote(url.path).removeprefix("/backups").lstrip("/"),
            query=dict(parse_qsl(url.query, keep_blank_values=True)),
            headers={name.lower(): value for name, value in self.headers.items()},
            body=self.rfile.read(int(self.headers.get("Content-Length", 0))),
        )
        status, body, headers = self.server.respond(request)
        self.send_response(status)
        for name, value in {"ETag": "1", "Content-Length": len(body), **headers}.items():
            self.send_header(name, str(value))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _serve

    def log_message(self, *_):
        pass

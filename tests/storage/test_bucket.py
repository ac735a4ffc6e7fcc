"""A bucket whose server refuses, throttles or has special demands. `tests/integration/test_s3.py` has a real server."""

import os
import ssl

import pytest
import trustme
from obstore.store import S3Store

from raftkv.cli.source import opened
from raftkv.errors import InvalidRequest
from raftkv.storage import bucket
from raftkv.storage.archive import archives_in, unreadable
from raftkv.storage.files import Files
from raftkv.storage.stores import store_of
from tests.integration.cluster import Cluster
from tests.support.archives import wait_archived
from tests.support.forked import run_raftkv
from tests.support.mock_s3 import MockS3, error

FILE = "s3://backups/file"
PART = b"x" * 100


@pytest.fixture(autouse=True)
def s3(monkeypatch):
    monkeypatch.setattr(bucket, "PIECE_BYTES", len(PART))
    bucket._opened.cache_clear()
    with MockS3() as server:
        server.set_environment(monkeypatch)
        yield server


def store():
    return store_of(FILE, Files())


def upload(parts=(b"data",)):
    with store().put(FILE) as append:
        for part in parts:
            append(part)


def require_checksums(request):
    if request.method == "PUT" and "x-amz-checksum-sha256" not in request.headers:
        return error(400, "InvalidRequest", "Content-MD5 OR x-amz-checksum- HTTP header is required")
    return None


def test_whitespace_around_the_variables_is_dropped(s3, monkeypatch):
    more = {"AWS_REGION": "eu-west-1", "AWS_SESSION_TOKEN": "token", "AWS_ENDPOINT_URL_S3": s3.endpoint}
    for name, value in (dict(os.environ) | more).items():
        if name.startswith("AWS_"):
            monkeypatch.setenv(name, f" {value}\r\n")
    upload()
    [request] = s3.requests
    assert "Credential=key/" in request.headers["authorization"]
    assert "/eu-west-1/s3/" in request.headers["authorization"]
    assert request.headers["x-amz-security-token"] == "token"


@pytest.mark.long
@pytest.mark.processes
def test_a_member_archives_with_a_newline_after_its_key_and_refuses_one_inside(s3, tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key\n")
    [member] = cluster = Cluster(tmp_path, 1, "--backup-directory=s3://backups/shop/", "--backup-log-every=50ms")
    with cluster:
        wait_archived(cluster.wait_leader())
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "k\ney")
    member.start()
    assert member.wait_exit() == 2
    assert "AWS_ACCESS_KEY_ID contains a line break" in member.log_text()


@pytest.mark.parametrize(
    "use",
    [
        upload,
        lambda: upload([PART] * 3),
        lambda: store().size(FILE),
        lambda: store().list(FILE),
        lambda: store().list(FILE, is_flat=True),
        lambda: store().delete(FILE),
        lambda: list(store().get(FILE)),
    ],
)
def test_a_panic_of_the_library_is_an_os_error(s3, use):
    config = {"access_key_id": "key\n", "secret_access_key": "secret", "endpoint": s3.endpoint}
    store()._s3 = S3Store("backups", config=config, client_options={"allow_http": True})
    with pytest.raises(OSError, match="internal error in obstore"):
        use()


def test_a_file_is_deleted_without_delete_objects(s3):
    upload()
    store().delete(FILE)
    assert not s3.objects


@pytest.mark.parametrize("parts", [[], [PART] * 5])
def test_a_bucket_that_requires_checksums_gets_them(s3, parts):
    s3.fault = require_checksums
    with pytest.raises(InterruptedError):
        upload(parts)
    upload(parts)
    assert s3.objects == {"file": b"".join(parts)}


@pytest.mark.long
@pytest.mark.processes
def test_raftkv_backup_gets_through_throttling_and_object_lock(s3, tmp_path):
    refusals = iter([error(503, "SlowDown")] * 4)
    s3.fault = lambda request: request.method == "PUT" and (require_checksums(request) or next(refusals, None))
    with Cluster(tmp_path, 1) as cluster:
        code, output = run_raftkv("backup", f":{cluster.wait_leader().port}", FILE)
    assert (code, list(s3.objects)) == (0, ["file"]), output


@pytest.mark.parametrize("refused", ["1", "3", "8"])
def test_an_upload_is_aborted_if_a_part_is_refused(s3, refused):
    s3.fault = lambda request: request.query.get("partNumber") == refused and error(403, "AccessDenied")
    with pytest.raises(OSError, match="AccessDenied"):
        upload([PART] * 8)
    assert (s3.open_uploads, s3.objects) == ({}, {})


def test_an_upload_is_aborted_if_its_writer_is_interrupted(s3):
    def parts():
        yield from [PART] * 4
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        upload(parts())
    assert (s3.open_uploads, s3.objects) == ({}, {})


@pytest.mark.long
def test_a_tool_reads_on_where_it_was_throttled(s3, capsys):
    s3.objects["file"] = data = os.urandom(250)
    refusals = iter([error(503, "SlowDown")] * 4)
    s3.fault = lambda request: request.headers.get("range") == "bytes=100-199" and next(refusals, None)
    with opened(FILE, None) as source:
        assert source.files.read_whole(FILE) == data
    assert "SlowDown: refused by the test. Retrying in 1 s" in capsys.readouterr().err


@pytest.mark.parametrize(("status", "waited_s"), [(503, 300), (429, 300), (403, 0), (404, 0), (501, 0)])
def test_a_tool_retries_only_transient_errors(s3, monkeypatch, status, waited_s):
    monkeypatch.setattr(bucket, "QUICK_RETRIES", 0)
    s3.fault, pauses = lambda _: error(status, "Refused"), []
    with pytest.raises(OSError, match="Refused"):
        store_of(FILE, Files(), lambda seconds, _: pauses.append(seconds)).list(FILE)
    assert sum(pauses) == waited_s


@pytest.mark.parametrize(("has_answered", "waited_s"), [(True, 300), (False, 0)])
def test_a_tool_waits_only_for_a_server_that_it_has_reached_before(s3, monkeypatch, has_answered, waited_s):
    monkeypatch.setattr(bucket, "QUICK_RETRIES", 0)
    monkeypatch.setattr(bucket, "_reached", set())
    if has_answered:
        store().list(FILE)
    s3.verify_request, pauses = lambda *_: False, []
    with pytest.raises(OSError, match=f"no answer from {s3.endpoint}"):
        store_of(FILE, Files(), lambda seconds, _: pauses.append(seconds)).list(FILE)
    assert sum(pauses) == waited_s


@pytest.mark.parametrize(
    ("status", "code", "advice"),
    [
        (301, "PermanentRedirect", "AWS_REGION"),
        (400, "AuthorizationHeaderMalformed", "AWS_REGION"),
        (403, "InvalidObjectState", "Glacier"),
    ],
)
def test_an_error_names_its_cause(s3, status, code, advice):
    s3.fault = lambda _: error(status, code)
    with pytest.raises(OSError, match=advice) as raised:
        list(store().get(FILE))
    assert "Try again" not in str(unreadable(FILE, raised.value))


@pytest.mark.slow
def test_a_private_ca_is_named_in_aws_ca_bundle(tmp_path, monkeypatch):
    authority, tls, bundle = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), tmp_path / "ca.pem"
    authority.issue_cert("127.0.0.1").configure_cert(tls)
    with MockS3(tls) as server:
        server.set_environment(monkeypatch)
        with pytest.raises(OSError, match=r"certificate .* is not trusted \(UnknownIssuer\).*AWS_CA_BUNDLE"):
            store().list(FILE)
        monkeypatch.setenv("AWS_CA_BUNDLE", str(bundle))
        with pytest.raises(InvalidRequest, match=r"AWS_CA_BUNDLE .* cannot be read"):
            store()
        bundle.write_text("text")
        with pytest.raises(InvalidRequest, match=r"AWS_CA_BUNDLE .* no certificate"):
            store()
        authority.cert_pem.write_to_path(bundle)
        upload()
        assert server.objects == {"file": b"data"}


def test_an_address_may_end_with_a_slash(s3):
    s3.objects[f"shop/abc-1/{7:016d}-1-1-m1.backup"] = b"data"
    [archive] = archives_in(store(), "s3://backups/shop/")
    assert archive.directory == "s3://backups/shop/abc-1"

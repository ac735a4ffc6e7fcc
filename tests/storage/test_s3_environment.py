"""The AWS_* variables. These tests make no client, so an empty or invalid value cannot cause a request."""

import pytest

from raftkv.errors import InvalidRequest
from raftkv.storage.s3_environment import read_environment

KEYS = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"}
LOCAL = "http://127.0.0.1:9000"


def options(**variables):
    return dict(read_environment(KEYS | variables).options)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("AWS_ACCESS_KEY_ID", "hidden\nkey"),
        ("AWS_ACCESS_KEY_ID", "\ufeffhidden"),
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_SECRET_ACCESS_KEY", "\n"),
        ("AWS_SECRET_ACCESS_KEY", "hidden\udcff"),
        ("AWS_SESSION_TOKEN", "hidden\r\ntoken"),
        ("AWS_REGION", '"hidden"'),
        ("AWS_REGION", ""),
        ("AWS_ENDPOINT_URL", " "),
        ("AWS_ENDPOINT_URL", f'{LOCAL}"'),
        ("AWS_ENDPOINT_URL", "hidden:9000"),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:90000"),
        ("AWS_ENDPOINT_URL_S3", "http://127.0.0.256"),
        ("AWS_ENDPOINT_URL_STS", "http://[:::1]"),
    ],
)
def test_an_invalid_variable_is_named_but_not_quoted(name, value):
    with pytest.raises(InvalidRequest, match=f"^{name} ") as raised:
        options(**{name: value})
    assert "hidden" not in str(raised.value)


@pytest.mark.parametrize("url", [LOCAL, "http://[::1]:9000/", "https://minio_1", "https://s3.example/storage/v1"])
def test_the_first_endpoint_with_a_value_overrides_all(url):
    found = options(AWS_ENDPOINT_URL_S3="", AWS_ENDPOINT_URL=url, AWS_ENDPOINT="ignored")
    assert found["aws_endpoint"] == found["aws_endpoint_url_s3"] == url


def test_only_amazon_gets_checksums_by_default():
    assert options()["aws_checksum_algorithm"] == "sha256"
    assert options(AWS_ENDPOINT_URL="https://s3.eu-west-1.amazonaws.com")["aws_checksum_algorithm"] == "sha256"
    assert options(AWS_CHECKSUM_ALGORITHM="crc64nvme")["aws_checksum_algorithm"] == "crc64nvme"
    assert "aws_checksum_algorithm" not in options(AWS_ENDPOINT_URL=LOCAL)

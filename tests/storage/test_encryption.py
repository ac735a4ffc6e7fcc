"""Files in the format of age. tests/integration/test_s3.py shows that the program age reads them."""

import errno

import pytest

from raftkv.errors import InvalidRequest, NotDone, StorageCorrupt
from raftkv.storage.archive import ArchivedFile, read_log
from raftkv.storage.encryption import encrypt, public_keys, secret_keys
from raftkv.storage.fetcher import Fetcher
from tests.support.keys import new_key


@pytest.fixture
def key(tmp_path):
    return new_key(tmp_path / "key")


def written(path, pieces, key):
    with path.open("wb") as file:
        encrypt(pieces, public_keys(key), file.write)
    return str(path)


@pytest.mark.parametrize("size", [0, 1, 65535, 65536, 65537, 200_000])
def test_each_of_several_keys_reads_the_file(tmp_path, key, size):
    other, data = new_key(tmp_path / "other"), (b"secret" * size)[:size]
    path = written(tmp_path / "file", [data[:7], b"", data[7:]], f" {key},\n{other} ")
    assert b"secret" not in (tmp_path / "file").read_bytes()
    for name in ("key", "other"):
        files = Fetcher(secret_keys(str(tmp_path / name)))
        with files.closing(files.open_read(path)) as fd:
            assert files.pread(fd, size + 1, 0) == files.read_whole(path) == data
        files.drop_copy()


@pytest.mark.parametrize("change", [lambda data: data[:-1], lambda data: data[:-40_000], lambda data: data + b"x"])
def test_damage_is_noticed(tmp_path, key, change):
    path = written(tmp_path / "file", [bytes(100_000)], key)
    (tmp_path / "file").write_bytes(change((tmp_path / "file").read_bytes()))
    with pytest.raises(StorageCorrupt, match="is damaged"):
        Fetcher(secret_keys(str(tmp_path / "key"))).read_whole(path)


def test_a_missing_key_is_no_damage(tmp_path, key):
    path = written(tmp_path / "file", [b"data"], new_key(tmp_path / "other"))
    with pytest.raises(InvalidRequest, match="--key-file FILE"):
        Fetcher().open_read(path)
    with pytest.raises(InvalidRequest, match="for another key"):
        Fetcher(secret_keys(str(tmp_path / "key"))).open_read(path)


@pytest.mark.parametrize("failing", range(3))
def test_no_error_of_the_source_or_the_store_is_lost(key, failing):
    def pieces():
        yield bytes(100_000)
        if failing == 0:
            raise OSError(errno.EIO, "on purpose")

    def append(data):
        sizes.append(len(data))
        if failing and sum(sizes) > (10, 100_000)[failing - 1]:
            raise OSError(errno.ENOSPC, "on purpose")

    sizes = []
    with pytest.raises(OSError, match="on purpose"):
        encrypt(pieces(), public_keys(key), append)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_key_file_as_windows_saves_it(tmp_path, key, encoding):
    (tmp_path / "key").write_text((tmp_path / "key").read_text().splitlines()[1] + "\n", encoding, newline="\r\n")
    assert [str(each.to_public()) for each in secret_keys(str(tmp_path / "key"))] == [key]


def test_keys_in_the_wrong_place_are_refused_and_not_repeated(tmp_path, key):
    with pytest.raises(InvalidRequest, match="key 2 is no public key") as raised:
        public_keys(f"{key} {(tmp_path / 'key').read_text().split()[-1]}")
    assert "SECRET" not in str(raised.value)
    (tmp_path / "key").write_text(key)
    with pytest.raises(InvalidRequest, match="has no secret key"):
        secret_keys(str(tmp_path / "key"))


def test_a_post_quantum_key_is_called_unsupported(tmp_path):
    with pytest.raises(InvalidRequest, match=r"key 1 is a post-quantum.* only the X25519 keys"):
        public_keys("age1pq1" + "q" * 1950)
    (tmp_path / "key").write_text("AGE-SECRET-KEY-PQ-1" + "Q" * 58)
    with pytest.raises(InvalidRequest, match="has a post-quantum"):
        secret_keys(str(tmp_path / "key"))


def test_a_panic_of_the_library_is_an_error_but_no_sign_of_damage(tmp_path, key, monkeypatch):
    class PanicException(BaseException):
        pass

    def panic(*_):
        raise PanicException("unreachable")

    path = written(tmp_path / "file", [b"data"], key)
    monkeypatch.setattr("pyrage.encrypt_io", panic)
    monkeypatch.setattr("pyrage.decrypt_io", panic)
    with pytest.raises(OSError, match="internal error in pyrage: unreachable"):
        written(tmp_path / "other", [b"data"], key)
    with pytest.raises(NotDone, match="internal error in pyrage"):
        read_log(Fetcher(secret_keys(str(tmp_path / "key"))), ArchivedFile(1, 1, 0, 0, path))

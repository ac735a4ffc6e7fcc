"""Each reader of a text file refuses UTF-16, and names the cause."""

import pytest

from raftkv import config
from raftkv.cli.redis_server.directives import DirectiveReader
from raftkv.client.tls import make_context
from raftkv.datadir import secret
from raftkv.errors import RaftkvError
from raftkv.runtime.security import users_file
from raftkv.runtime.security.certificates import make_contexts
from raftkv.settings import TlsSettings
from raftkv.storage.encryption import secret_keys

READERS = {
    "settings": lambda path: config.load(path, {}, {}),
    "redis.conf": lambda path: list(DirectiveReader([path]).read()),
    "users": lambda path: users_file.read(path, {}.get),
    "peer secret": lambda path: secret.named_by(config.load(None, {}, {"peer.secret_file": path})),
    "age key": secret_keys,
    "a member's certificate": lambda path: make_contexts(TlsSettings(clients="required", cert_file=path)),
    "a client's CA": make_context,
}


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("read", READERS.values(), ids=READERS)
def test_utf_16_is_refused(tmp_path, read, encoding):
    path = tmp_path / "file"
    path.write_text("\ufeff# a comment that is long enough for a secret\r\n", encoding)
    path.chmod(0o600)
    with pytest.raises((RaftkvError, OSError), match="UTF-8"):
        read(str(path))

"""Keys of age for tests."""

import pyrage


def new_key(path):
    """Write a file as age-keygen does. Returns the public key."""
    key = pyrage.x25519.Identity.generate()
    path.write_text(f"# public key: {key.to_public()}\n{key}\n")
    return str(key.to_public())

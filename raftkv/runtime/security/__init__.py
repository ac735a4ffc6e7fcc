"""Passwords, certificates and the audit trail. `acl/` has the permissions, and `net/tls.py` the encryption.

Begin with `passwords.py` or `certificates.py`.

    users_file.py          the file of ACL LOAD and ACL SAVE
    users_versions.py      what a cluster remembers of its users files
    certificate_chain.py   when the chain of a certificate expires
    audit.py               the audit trail
"""

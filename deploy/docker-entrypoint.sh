#!/bin/sh
# The entrypoint of the image target `redis`. It takes the same commands as the images of Redis and Valkey.
set -euf

case ${1:-} in
"" | -* | *.conf) set -- raftkv-server "$@" ;;
esac

case ${1##*/} in
raftkv-server | redis-server | valkey-server) set -- "$@" ${VALKEY_EXTRA_FLAGS:-} ;;
*) exec "$@" ;;
esac

# With dropped capabilities, root may be unable to change its user, or to give /data away. Then the server runs as root.
as_user="setpriv --reuid 999 --regid 999 --clear-groups"
if [ "$(id -u)" = 0 ] && $as_user true 2>/dev/null; then
    # This also fails for a read-only mount in /data, such as a configuration file.
    find /data ! -user 999 -exec chown --no-dereference 999 {} + || true
    if $as_user test -w /data; then
        HOME=/data exec $as_user "$@"
    fi
fi
exec "$@"

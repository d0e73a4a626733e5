#!/bin/sh
# A job for `acme-dns`, which changes TXT records with dynamic updates (RFC 2136), as BIND, Knot and
# PowerDNS accept them.
#   DNS_SERVER, DNS_ZONE   the primary server, and the zone that has the records
#   the secret dns-key     a TSIG key, as one line: hmac-sha256:NAME KEY
#   NSUPDATE               the program, if it is not nsupdate; Knot has knsupdate
set -eu

case $WSW_ACTION in
add) change="add $WSW_NAME. 10 TXT" ;;
remove) change="delete $WSW_NAME. TXT" ;;
*) echo "unknown action $WSW_ACTION" >&2 && exit 2 ;;
esac

${NSUPDATE:-nsupdate} <<END
server $DNS_SERVER
zone $DNS_ZONE.
key $(cat /run/secrets/dns-key)
update $change "$WSW_VALUE"
send
END

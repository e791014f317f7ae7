#!/bin/bash
# The commands of MinIO's client that its users have in their scripts.
set -euo pipefail
export MC_HOST_s="http://$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY@${AWS_ENDPOINT_URL#http://}"
export MC_UPDATE=off

# Runs a command, whose output must contain the first argument.
has() {
    local found
    found=$("${@:2}")
    grep -q -- "$1" <<< "$found" || { echo "${*:2}: no $1 in: $found" >&2; exit 1; }
}
status() { curl -s -o /dev/null -w '%{http_code}' "$1"; }

has "is ready" timeout 30 mc ready s
mkdir -p tree/sub
echo one > tree/a.txt
echo two > "tree/sub/b c+ü.txt"
: > tree/empty
mc -q mb s/docs > /dev/null
mc -q mirror -a tree s/docs > /dev/null
mc -q mirror -a s/docs back > /dev/null
diff -r tree back

mc -q tag set s/docs/a.txt "team=web" > /dev/null
test "$(mc find s/docs --tags team=web)" = s/docs/a.txt
mc -q cp --attr color=red --storage-class REDUCED_REDUNDANCY tree/a.txt s/docs/red > /dev/null
test "$(mc find s/docs --metadata X-Amz-Meta-Color=red)" = s/docs/red
has REDUCED_REDUNDANCY mc ls s/docs/red

mc -q ilm rule add --expire-days 7 --prefix tmp/ --noncurrent-expire-days 3 s/docs > /dev/null
mc -q ilm rule add --expire-delete-marker --prefix old/ s/docs > /dev/null
mc -q ilm rule add --noncurrent-expire-newer 2 --prefix few/ s/docs > /dev/null
mc -q ilm rule add --expire-days 9 --expire-all-object-versions --prefix all/ s/docs > /dev/null
has tmp/ mc ilm rule ls s/docs
has '"NewerNoncurrentVersions":2' mc ilm rule export s/docs
has '"ExpiredObjectAllVersions":true' mc ilm rule export s/docs
mc -q ilm rule rm --all --force s/docs > /dev/null

test "$(status "$AWS_ENDPOINT_URL/docs/a.txt")" = 403
for right in download upload public none; do
    mc -q anonymous set "$right" s/docs > /dev/null
    has "${right/none/private}" mc anonymous get s/docs
done
mc -q anonymous set download s/docs/sub > /dev/null
test "$(status "$AWS_ENDPOINT_URL/docs/a.txt")" = 403
test "$(status "$AWS_ENDPOINT_URL/docs/sub/b%20c%2B%C3%BC.txt")" = 200

has one curl -sf "$(mc share download s/docs/a.txt | sed -n 's/^Share: //p')"
upload=$(mc share upload s/docs/shared.txt | sed -n 's/^Share: //p')
eval "${upload/<FILE>/tree/a.txt} -sf"
has one mc cat s/docs/shared.txt

mc -q mb --with-lock s/locked > /dev/null
mc -q retention set --default governance 1d s/locked > /dev/null
mc -q cp tree/a.txt s/locked/a > /dev/null
mc -q retention set --bypass compliance 2d s/locked/a > /dev/null
has COMPLIANCE mc retention info s/locked/a
mc -q legalhold set s/locked/a > /dev/null
has ON mc legalhold info s/locked/a

mc -q rm s/locked/a > /dev/null
mc -q undo s/locked/a > /dev/null
has one mc cat s/locked/a
echo "ready, mirror -a, find --tags, ilm rule, anonymous, share, retention and undo work"

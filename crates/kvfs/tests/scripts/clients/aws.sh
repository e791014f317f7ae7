# The AWS command line. Versions before 2.13 do not know the variable for the address.
aws() { command aws --endpoint-url "$AWS_ENDPOINT_URL" "$@"; }
aws s3 mb "s3://$BUCKET"
aws s3 cp --no-progress "$FILES/small" "s3://$BUCKET/small"
aws s3 cp --no-progress "$FILES/big" "s3://$BUCKET/big"
aws s3 cp --no-progress "s3://$BUCKET/big" big
cmp big "$FILES/big"
aws s3api get-object --bucket "$BUCKET" --key big --range bytes=1000000-1000999 part > head.json
cmp part <(tail -c +1000001 "$FILES/big" | head -c 1000)
test "$(aws s3 ls --recursive "s3://$LISTED" | wc -l)" = "$KEYS"
aws s3 cp --no-progress "s3://$BUCKET/big" "s3://$BUCKET/copy"
aws s3 cp --no-progress "s3://$BUCKET/copy" copy
cmp copy "$FILES/big"
curl -sf "$(aws s3 presign "s3://$BUCKET/small")" | cmp - "$FILES/small"
aws s3 sync --no-progress "$FILES/tree" "s3://$BUCKET/tree"
test -z "$(aws s3 sync --no-progress "$FILES/tree" "s3://$BUCKET/tree")"
aws s3 rm --quiet --recursive "s3://$BUCKET"
aws s3 rb "s3://$BUCKET"

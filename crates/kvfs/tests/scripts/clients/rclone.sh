# rclone, with a comparison of a whole tree.
export RCLONE_CONFIG=/dev/null
export RCLONE_S3_PROVIDER=Other RCLONE_S3_ENV_AUTH=true
export RCLONE_S3_ENDPOINT=$AWS_ENDPOINT_URL RCLONE_S3_REGION=$AWS_REGION
rclone mkdir ":s3:$BUCKET"
rclone copy "$FILES" ":s3:$BUCKET/files"
rclone check "$FILES" ":s3:$BUCKET/files"
rclone check --download "$FILES/tree" ":s3:$BUCKET/files/tree"
test "$(rclone lsf -R --files-only ":s3:$LISTED" | wc -l)" = "$KEYS"
rclone cat --offset 1000000 --count 1000 ":s3:$BUCKET/files/big" > part
cmp part <(tail -c +1000001 "$FILES/big" | head -c 1000)
rclone copyto ":s3:$BUCKET/files/big" ":s3:$BUCKET/copy"
rclone copyto ":s3:$BUCKET/copy" copy
cmp copy "$FILES/big"
curl -sf "$(rclone link ":s3:$BUCKET/files/small")" | cmp - "$FILES/small"
rclone purge ":s3:$BUCKET"

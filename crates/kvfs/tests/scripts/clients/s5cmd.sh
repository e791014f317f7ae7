# s5cmd, with many connections.
s5() { s5cmd --endpoint-url "$AWS_ENDPOINT_URL" "$@"; }
s5 mb "s3://$BUCKET"
s5 cp "$FILES/" "s3://$BUCKET/files/" > copied
s5 cp "s3://$BUCKET/files/*" fetched/ > fetched.log
diff -r fetched "$FILES"
test "$(s5 ls "s3://$LISTED/*" | wc -l)" = "$KEYS"
s5 cp "s3://$BUCKET/files/big" "s3://$BUCKET/copy"
s5 cat "s3://$BUCKET/copy" | cmp - "$FILES/big"
curl -sf "$(s5 presign "s3://$BUCKET/files/small")" | cmp - "$FILES/small"
s5 rm "s3://$BUCKET/*" > removed
s5 rb "s3://$BUCKET"

# s3cmd, which compares the MD5 of everything.
printf '[default]\nsignature_v2 = False\n' > s3cmd.cfg
s3() {
    s3cmd --config s3cmd.cfg --no-progress --no-ssl --access_key "$AWS_ACCESS_KEY_ID" \
        --secret_key "$AWS_SECRET_ACCESS_KEY" --region "$AWS_REGION" \
        --host "${AWS_ENDPOINT_URL#http://}" --host-bucket "${AWS_ENDPOINT_URL#http://}" "$@"
}
s3 mb "s3://$BUCKET"
s3 put "$FILES/small" "$FILES/big" "s3://$BUCKET/"
s3 get "s3://$BUCKET/big" big
cmp big "$FILES/big"
s3 info "s3://$BUCKET/big" > info
test "$(s3 ls --recursive "s3://$LISTED" | wc -l)" = "$KEYS"
s3 cp "s3://$BUCKET/small" "s3://$BUCKET/copy"
s3 get "s3://$BUCKET/copy" copy
cmp copy "$FILES/small"
curl -sf "$(s3 signurl "s3://$BUCKET/small" +600)" | cmp - "$FILES/small"
s3 del --recursive --force "s3://$BUCKET"
s3 rb "s3://$BUCKET"

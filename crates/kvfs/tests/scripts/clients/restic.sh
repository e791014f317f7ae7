# restic: backup, check, restore, prune.
export RESTIC_REPOSITORY=s3:$AWS_ENDPOINT_URL/$BUCKET RESTIC_PASSWORD=secret
export RESTIC_CACHE_DIR=$PWD/cache
restic init --quiet
restic backup --quiet "$FILES"
restic backup --quiet "$FILES/tree"
restic check --quiet --read-data
restic restore --quiet --target restored latest
diff -r "restored/$FILES/tree" "$FILES/tree"
restic forget --quiet --keep-last 1 --group-by '' --prune
restic check --quiet

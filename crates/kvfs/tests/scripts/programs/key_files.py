"""A file with an access key gives the right key, or an error that changes nothing."""

import json
from pathlib import Path

from command_checks import STORE, check, run, run_checks
from stores import Store, refusal

SECRET = "abc/DEF+ghi=jkl0123456789"
OTHER_FORM = "none of the forms"


def apply(user, text, *parts, code=0, encoding="utf-8", newline="\n"):
    with open("app.key", "w", encoding=encoding, newline=newline) as file:
        file.write(text)
    Path("store.toml").write_text(f'[users.{user}]\npolicies = ["readonly"]\nkey = {{ file = "app.key" }}')
    output = run("apply store.toml", *parts, code=code)
    assert SECRET not in output, output
    return output


def refuses(user, *cases):
    """Checks that each file is refused with its reason, and that the user's key keeps working."""
    apply(user, f"{user}:{SECRET}")
    for text, reason in cases:
        apply(user, text, reason, code=1)
    assert refusal(Store(STORE.url, user, SECRET).s3.list_buckets) is None


@check
def printed_keys(b):
    run(f"user add {b} --policy readonly")
    for options in "", "--json", "--format env", "--format rclone", "--format kubernetes", "--format env --json":
        printed = run(f"user key {b} {options}").splitlines(keepends=True)
        text = "".join(line for line in printed if not line.startswith("warning:"))
        apply(b, text, "nothing to change", encoding="utf-16", newline="\r\n")


@check
def saved_keys(b):
    apply(b, f"{b}:{SECRET}")
    for text in (
        f"# rotated in May\n{b}:{SECRET}\n\n",
        f"AWS_ACCESS_KEY_ID={b}\nAWS_SECRET_ACCESS_KEY='{SECRET}'",
        f"[default]\naws_access_key_id = {b}\naws_secret_access_key = {SECRET}\n",
        f'Access key ID,Secret access key\n{b},"{SECRET}"\n,\n',
        json.dumps({"AccessKey": {"AccessKeyId": b, "SecretAccessKey": SECRET}}, indent=4),
    ):
        apply(b, text, "nothing to change", encoding="utf-8-sig", newline="\r\n")


@check
def own_variables(b):
    for start in "", "export ":
        lines = f"KVFS_ENDPOINT={STORE.url}", f"KVFS_ACCESS_KEY_ID={b}", f"KVFS_SECRET_ACCESS_KEY={start[:1]}{SECRET}"
        apply(b, "\n".join(start + line for line in lines))
        assert refusal(Store(STORE.url, b, start[:1] + SECRET).s3.list_buckets) is None


@check
def templates(b):
    refuses(
        b,
        (f'AWS_ACCESS_KEY_ID: {b}\nAWS_SECRET_ACCESS_KEY: "{{{{ vault_s3_secret }}}}"', OTHER_FORM),
        (f'AWS_ACCESS_KEY_ID={b}\nAWS_SECRET_ACCESS_KEY="{{{{ vault_s3_secret }}}}"', "placeholder"),
        (f"AWS_ACCESS_KEY_ID={b}\nAWS_SECRET_ACCESS_KEY=ENC[AES256_GCM,data:abc=]", "placeholder"),
        (json.dumps({"id": b, "secret": "${S3_SECRET_KEY}"}), "placeholder"),
        (f"Access key ID,Secret access key\n{b},${{S3_SECRET_KEY}}", "placeholder"),
        (f"[a]\naccess_key_id = {b}\nsecret_access_key = <your secret>", "placeholder"),
        (f"{b}:$S3_SECRET_KEY", "placeholder"),
    )


@check
def yaml(b):
    values = f"&secret {SECRET}", f"!!str {SECRET}"
    refuses(b, *((f"AWS_ACCESS_KEY_ID: {b}\nAWS_SECRET_ACCESS_KEY: {it}", OTHER_FORM) for it in values))


@check
def other_lines(b):
    refuses(b, (f"bucket:{b}:{SECRET}", OTHER_FORM), ("https://s3.example.org", OTHER_FORM))
    apply(b, json.dumps({"id": b, "secret": "with:a:colon"}))
    assert refusal(Store(STORE.url, b, "with:a:colon").s3.list_buckets) is None


@check
def temporary_keys(b):
    for text in (
        f"AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY={SECRET}\nAWS_SESSION_TOKEN=token",
        json.dumps({"accessKey": "id", "secretKey": SECRET, "sessionToken": "token"}),
        f"ASIA0123:{SECRET}",
    ):
        Path("site.key").write_text(text)
        run(f"target add {b} s3+{STORE.url}/{b} --key-file site.key", "temporary credentials", code=1)
    assert b not in run("target list")


run_checks()

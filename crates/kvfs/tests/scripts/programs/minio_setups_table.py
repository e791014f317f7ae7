"""Set-ups that were written for MinIO, in the shapes that are common in public projects."""

import base64
import json

from minio_setups_checks import (
    BODY,
    CERTIFICATE,
    KEY,
    PRIVATE_KEY,
    EncryptsWith,
    Gets,
    Listens,
    Notifies,
    Preflight,
    Prints,
    Puts,
    Responds,
    Setup,
    Succeeds,
    has_versions,
    is_encrypted,
    lists_object,
    logs_json,
)

# The home directory in the container.
HOME = "/root"
ROOT = ("keeper", "orchard-gate-42")
ROOT_VARIABLES = {"MINIO_ROOT_USER": ROOT[0], "MINIO_ROOT_PASSWORD": ROOT[1]}
DEFAULT_VARIABLES = {"MINIO_ROOT_USER": "minioadmin", "MINIO_ROOT_PASSWORD": "minioadmin"}
GENERATED = ("ops+s3@example.org", "q8/Zk+3vT1x=@Lm0pW==")
APP = ("gallery", "gallery-secret-7")
SERVICE = ("GALLERYWORKER0000001", "worker-secret-0123456789")
KMS_KEY = "house-key:" + base64.b64encode(bytes(range(32))).decode()

SERVER = 'server /data --console-address ":9001"'
CURL_LIVE = Succeeds("curl -f http://localhost:9000/minio/health/live")
MC_READY = Succeeds("mc ready local")
LIVE = Responds("/minio/health/live")

ALIAS = f"until mc alias set store http://storage:9000 {ROOT[0]} {ROOT[1]}; do sleep 1; done"
PUBLIC = Gets(f"/uploads/{KEY}", text=BODY)
PRIVATE = Gets(f"/uploads/{KEY}", 403)
CONSOLE = Gets("/minio/health/live"), Gets("/", port=9001, text=b"<html")


def policy(actions: list[str], *resources: str) -> str:
    statement = {"Effect": "Allow", "Action": actions, "Resource": [f"arn:aws:s3:::{it}" for it in resources]}
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]})


# These need no program of MinIO.
CI = [
    Setup(
        "mkdir-before-start",
        entrypoint="sh",
        command="""-c 'mkdir -p /data/uploads && minio server /data --console-address ":9001"'""",
        variables=ROOT_VARIABLES,
        health=MC_READY,
        key=ROOT,
        checks=(PRIVATE, Preflight("https://shop.example.org")),
    ),
    Setup(
        "testcontainers-log-line",
        command="server /data",
        variables=DEFAULT_VARIABLES | {"MINIO_CONSOLE_ADDRESS": ":9001"},
        health=Prints(r"^API: http://"),
        creates_bucket=True,
        checks=CONSOLE,
    ),
    Setup(
        "mc-in-the-server-container",
        command="minio server /export",
        variables=ROOT_VARIABLES
        | {
            "MINIO_NOTIFY_WEBHOOK_ENABLE_A": "on",
            "MINIO_NOTIFY_WEBHOOK_ENDPOINT_A": "http://app:8080/events",
            "MINIO_NOTIFY_WEBHOOK_AUTH_TOKEN_A": "token",
        },
        volumes=("/export",),
        health=CURL_LIVE,
        inside=f"""
            mc alias set store http://localhost:9000 {ROOT[0]} {ROOT[1]}
            mc mb -p store/uploads
            mc anonymous set download store/uploads
            exec 3<>/dev/tcp/127.0.0.1/9000
            wait-for-port --timeout=120 9000
            mc admin user add store {APP[0]} {APP[1]}
            mc admin group add store editors {APP[0]}
            mc admin group enable store editors
            mc admin policy create store 'Upload Only' /config/policy.json
            mc admin policy attach store 'Upload Only' --group editors
            mc version enable store/uploads
            echo '{{"Rules": [{{"ID": "a", "Status": "Enabled", "Filter": {{"Prefix": "old/"}}, "Expiration": {{"Days": 9}}}}]}}' | mc ilm import store/uploads
            mc ilm rule add --expire-days 30 --prefix drafts/ store/uploads
            for prefix in old/ drafts/; do mc ilm rule ls store/uploads | grep $prefix; done
            mc event add store/uploads arn:minio:sqs::A:webhook --event put --ignore-existing
            mc cp --recursive /config store/uploads
            mc ls store/uploads/config/ | grep policy.json""",
        files={"/config/policy.json": policy(["s3:*"], "uploads/*").replace('"Effect"', '"Principal": "*", "Effect"')},
        key=APP,
        checks=(PUBLIC, has_versions, Gets("/uploads/config/policy.json"), Notifies("Bearer token")),
    ),
    Setup(
        "restricted-pod",
        command="server /data --address :9100",
        variables={
            "MINIO_ROOT_USER": GENERATED[0],
            "MINIO_ROOT_PASSWORD": GENERATED[1],
            "MINIO_PORT": "tcp://192.0.2.10:9100",
        },
        user=1000,
        is_read_only=True,
        has_capabilities=False,
        health=Responds("/minio/health/ready"),
        key=GENERATED,
        port=9100,
        creates_bucket=True,
    ),
    Setup(
        "kms-key-from-secrets",
        entrypoint="/usr/bin/docker-entrypoint.sh",
        command="server /data",
        variables={
            "MINIO_ROOT_USER_FILE": "/run/secrets/s3_user",
            "MINIO_ROOT_PASSWORD_FILE": "/run/secrets/s3_password",
            "MINIO_KMS_SECRET_KEY": KMS_KEY,
            "MINIO_KMS_AUTO_ENCRYPTION": "on",
        },
        files={"/run/secrets/s3_user": ROOT[0] + "\n", "/run/secrets/s3_password": ROOT[1] + "\n"},
        health=CURL_LIVE,
        key=ROOT,
        creates_bucket=True,
        checks=(is_encrypted, EncryptsWith("house-key")),
    ),
]

COMMAND_LINES = [
    Setup(
        "mkdir-after-start",
        command="server /data",
        variables=DEFAULT_VARIABLES,
        health=LIVE,
        inside="mkdir -p /data/uploads",
    ),
    Setup(
        "server-in-the-background",
        entrypoint=f"""/bin/sh -c 'minio server /data &
            until mc alias set local http://localhost:9000 {ROOT[0]} {ROOT[1]}; do sleep 1; done;
            mc mb --ignore-existing local/uploads && mc anonymous set public local/uploads && touch /tmp/prepared; wait'""",
        variables=ROOT_VARIABLES,
        health=Succeeds("test -f /tmp/prepared"),
        key=ROOT,
        checks=(PUBLIC, Gets("/uploads", text=KEY.encode())),
    ),
    Setup(
        "mc-makes-a-directory",
        entrypoint="""sh -c 'mc mb -p /data/uploads && exec /usr/bin/docker-entrypoint.sh minio server --console-address :9001 /data/'""",
        variables=DEFAULT_VARIABLES,
        health=MC_READY,
    ),
    Setup(
        "bash-and-older-variables",
        entrypoint="""/bin/bash -c 'mkdir -p /data/{uploads,exports} && exec /usr/bin/minio server /data'""",
        variables={"MINIO_ACCESS_KEY": ROOT[0], "MINIO_SECRET_KEY": ROOT[1]},
        health=Succeeds("timeout 5s bash -c ':> /dev/tcp/127.0.0.1/9000'"),
        key=ROOT,
        waits=True,
        checks=(Puts("exports"), Puts("missing", 404)),
    ),
    Setup(
        "wait-for-the-console",
        command="server --console-address=0.0.0.0:9001 --address=0.0.0.0:9000 /data",
        variables=ROOT_VARIABLES,
        health=Listens(9001),
        key=ROOT,
        creates_bucket=True,
        waits=True,
        checks=CONSOLE,
    ),
    Setup(
        "address-of-the-cluster-port",
        command="server /data",
        variables=ROOT_VARIABLES | {"MINIO_ADDRESS": ":9002", "MINIO_CONSOLE_ADDRESS": ":9003"},
        health=Succeeds("curl -fI http://storage:9002/minio/health/live"),
        key=ROOT,
        port=9002,
        creates_bucket=True,
        checks=(Gets("/", port=9003, text=b"<html"),),
    ),
    Setup(
        "four-volumes",
        command="server /data{1...4}",
        variables=ROOT_VARIABLES,
        volumes=("/data1", "/data2", "/data3", "/data4"),
        health=Succeeds("curl -f http://localhost:9000/minio/health/cluster"),
        key=ROOT,
        creates_bucket=True,
    ),
    Setup(
        "four-directories-in-one-volume",
        command="server /data/drive{1...4}",
        variables=DEFAULT_VARIABLES | {"MINIO_CI_CD": "on"},
        health=MC_READY,
        creates_bucket=True,
    ),
    Setup(
        "directory-that-does-not-exist",
        command="server /srv/objects/store --quiet --anonymous",
        variables=ROOT_VARIABLES | {"MINIO_BROWSER": "off", "MINIO_REGION_NAME": "eu-north-1"},
        volumes=("/srv/objects",),
        health=CURL_LIVE,
        key=ROOT,
        region="eu-north-1",
        creates_bucket=True,
    ),
    Setup(
        "volumes-variable",
        command="server --console-address :9001",
        variables=ROOT_VARIABLES | {"MINIO_VOLUMES": "/mnt/objects"},
        volumes=("/mnt/objects",),
        health=MC_READY,
        key=ROOT,
        creates_bucket=True,
    ),
    Setup(
        "environment-file",
        command="minio server --console-address :9001",
        variables={"MINIO_CONFIG_ENV_FILE": "/etc/config.env"},
        files={
            "/etc/config.env": f'MINIO_CONFIG_ENV_FILE=/etc/config.env\n# The root key\nMINIO_ROOT_USER={ROOT[0]}\nexport MINIO_ROOT_PASSWORD="{ROOT[1]}"\n\nMINIO_VOLUMES="/mnt/data"\n'
        },
        volumes=(),
        folders=("/mnt/data",),
        health=CURL_LIVE,
        key=ROOT,
        creates_bucket=True,
        checks=(Puts("uploads", 403, key=("minioadmin", "minioadmin")),),
    ),
    Setup(
        "secrets-by-name",
        command=SERVER,
        variables={"MINIO_ROOT_USER_FILE": "s3_user", "MINIO_ROOT_PASSWORD_FILE": "s3_password"},
        files={"/run/secrets/s3_user": GENERATED[0], "/run/secrets/s3_password": GENERATED[1]},
        health=MC_READY,
        key=GENERATED,
        creates_bucket=True,
    ),
    Setup(
        "folder-of-a-user",
        entrypoint="sh -c 'mkdir -p /data/uploads && exec minio server /data'",
        variables=DEFAULT_VARIABLES,
        user=1000,
        volumes=(),
        folders=("/data",),
        health=MC_READY,
    ),
    Setup(
        "chart-with-certs-dir",
        entrypoint="/bin/sh -ce '/usr/bin/docker-entrypoint.sh minio server /export -S /etc/minio/certs/ --address :9000 --console-address :9001'",
        variables=ROOT_VARIABLES | {"MINIO_PROMETHEUS_AUTH_TYPE": "public"},
        user=1000,
        volumes=(),
        folders=("/export",),
        files={"/etc/minio/certs/public.crt": CERTIFICATE, "/etc/minio/certs/private.key": PRIVATE_KEY},
        health=LIVE,
        key=ROOT,
        creates_bucket=True,
        checks=CONSOLE,
    ),
    Setup(
        "certs-dir",
        command="server --certs-dir /certs /data",
        variables=DEFAULT_VARIABLES,
        files={"/certs/public.crt": CERTIFICATE, "/certs/private.key": PRIVATE_KEY},
        health=Succeeds("curl -f --cacert /certs/public.crt https://localhost:9000/minio/health/live"),
        creates_bucket=True,
    ),
    Setup(
        "certificates-in-the-home",
        command=SERVER,
        variables=ROOT_VARIABLES | {"MC_HOST_secure": f"https://{ROOT[0]}:{ROOT[1]}@localhost:9000"},
        files={f"{HOME}/.minio/certs/public.crt": CERTIFICATE, f"{HOME}/.minio/certs/private.key": PRIVATE_KEY},
        health=Succeeds("mc ready secure --insecure"),
        key=ROOT,
        creates_bucket=True,
    ),
    Setup(
        "webhook-variables",
        command=SERVER,
        variables=DEFAULT_VARIABLES
        | {
            "MINIO_NOTIFY_WEBHOOK_ENABLE_THUMBS": "on",
            "MINIO_NOTIFY_WEBHOOK_ENDPOINT_THUMBS": "http://app:8080/events",
            "MINIO_NOTIFY_WEBHOOK_AUTH_TOKEN_THUMBS": "Bearer thumbs-token",
        },
        health=MC_READY,
        creates_bucket=True,
        checks=(Notifies("Bearer thumbs-token", "arn:minio:sqs::THUMBS:webhook"),),
    ),
    Setup(
        "metrics-and-json-logs",
        command="server --json /data",
        variables=ROOT_VARIABLES | {"MINIO_PROMETHEUS_AUTH_TYPE": "public"},
        health=Responds("/minio/health/ready"),
        key=ROOT,
        creates_bucket=True,
        checks=(Gets("/minio/v2/metrics/cluster", text=b"# TYPE "), logs_json),
    ),
    Setup(
        "one-origin-and-private-metrics",
        command="--quiet server /data",
        variables=ROOT_VARIABLES | {"MINIO_API_CORS_ALLOW_ORIGIN": "https://shop.example.org"},
        health=Succeeds("sh -c 'curl -s -o /dev/null -w %{http_code} http://localhost:9000/ | grep -q 403'"),
        key=ROOT,
        creates_bucket=True,
        checks=(
            Preflight("https://shop.example.org"),
            Preflight("https://other.example.org", False),
            Gets("/minio/v2/metrics/cluster", 403),
        ),
    ),
]

# On the control, these run with an imitation of Bitnami's entrypoint.
BITNAMI = [
    Setup(
        "bitnami-default-buckets",
        is_bitnami=True,
        variables=ROOT_VARIABLES | {"MINIO_DEFAULT_BUCKETS": "uploads:public,exports"},
        volumes=("/bitnami/minio/data",),
        health=CURL_LIVE,
        key=ROOT,
        checks=(PUBLIC, Puts("exports"), Gets("/exports/probe", 403)),
    ),
    Setup(
        "bitnami-pod",
        is_bitnami=True,
        variables=ROOT_VARIABLES
        | {
            "MINIO_DEFAULT_BUCKETS": "uploads:download",
            "MINIO_SCHEME": "http",
            "MINIO_FORCE_NEW_KEYS": "no",
            "BITNAMI_DEBUG": "false",
        },
        user=1001,
        volumes=(),
        folders=("/bitnami/minio/data",),
        health=Listens(9000),
        key=ROOT,
        waits=True,
        checks=(PUBLIC,),
    ),
]


def with_init(name: str, init: str, **rest: object) -> Setup:
    """Returns the usual server, with an init container that has the alias `store`."""
    usual = {"command": SERVER, "variables": ROOT_VARIABLES, "health": MC_READY, "key": ROOT}
    return Setup(name, init=f"{ALIAS}\n{init}", **(usual | rest))


INIT_CONTAINERS = [
    with_init(
        "init-buckets",
        """
        mc mb --ignore-existing store/uploads
        mc version enable store/uploads
        mc anonymous set download store/uploads/reports
        mc ilm rule add --expire-days 30 --prefix drafts/ store/uploads""",
        checks=(PUBLIC, has_versions, Puts("uploads"), Gets("/uploads/probe", 403)),
    ),
    with_init(
        "init-user-with-built-in-policy",
        f"""
        mc admin info store
        mc admin user add store {APP[0]} {APP[1]}
        mc admin policy attach store readwrite --user {APP[0]}
        mc admin user info store {APP[0]} | grep readwrite""",
        key=APP,
        creates_bucket=True,
        checks=(PRIVATE,),
    ),
    with_init(
        "init-group-with-own-policy",
        f"""
        mc mb -p store/uploads store/payroll
        mc admin policy create store uploaders /config/uploaders.json
        mc admin user add store {APP[0]} {APP[1]}
        mc admin group add store editors {APP[0]}
        mc admin policy attach store uploaders --group editors""",
        files={"/config/uploaders.json": policy(["s3:GetObject", "s3:PutObject", "s3:ListBucket"], "uploads/*")},
        key=APP,
        checks=(lists_object, Puts("payroll", 403)),
    ),
    with_init(
        "init-service-account",
        f"""
        mc mb -p store/uploads store/payroll
        mc admin user add store {APP[0]} {APP[1]}
        mc admin policy attach store readwrite --user={APP[0]}
        mc admin user svcacct info store {SERVICE[0]} ||
            mc admin user svcacct add store {APP[0]} --access-key {SERVICE[0]} --secret-key {SERVICE[1]} --policy /config/worker.json""",
        files={"/config/worker.json": policy(["s3:*"], "uploads", "uploads/*")},
        key=SERVICE,
        checks=(Puts("payroll", 403), Puts("payroll", key=APP)),
    ),
    with_init(
        "init-access-key-of-root",
        f"""
        mc mb -p store/uploads
        mc admin user svcacct info store {SERVICE[0]} ||
            mc admin accesskey create store/ --access-key {SERVICE[0]} --secret-key {SERVICE[1]}""",
        key=SERVICE,
    ),
    with_init(
        "init-quota",
        """
        mc mb -p store/uploads
        mc quota set store/uploads --size 64KiB
        mc quota info store/uploads | grep '64 KiB'""",
        # A full quota is 400 in MinIO, and 403 here.
        checks=(Puts("uploads", (400, 403), size=128 << 10),),
    ),
    with_init(
        "init-webhook-and-restart",
        """
        mc mb -p store/uploads
        mc admin config set store notify_webhook:indexer endpoint=http://app:8080/events auth_token=indexer-token
        mc admin service restart store --json
        mc ready store
        until mc event add store/uploads arn:minio:sqs::indexer:webhook --event put --ignore-existing; do sleep 1; done""",
        checks=(Notifies("Bearer indexer-token"),),
    ),
]

# The shapes of the first nine compose files and the first chart in a search of public code.
SAMPLE = [
    Setup(
        "no-health-check",
        command="server /data --console-address :9001",
        variables=ROOT_VARIABLES,
        health=Listens(9000),
        key=ROOT,
        waits=True,
        creates_bucket=True,
    ),
    Setup(
        "bitnami-with-the-default-key",
        is_bitnami=True,
        variables=DEFAULT_VARIABLES | {"MINIO_DEFAULT_BUCKETS": "uploads"},
        volumes=("/bitnami/minio/data",),
        health=CURL_LIVE,
        checks=(PRIVATE,),
    ),
    with_init("client-after-curl", "mc mb -p store/uploads", health=CURL_LIVE),
    Setup(
        "client-that-ignores-errors",
        command=SERVER,
        variables=ROOT_VARIABLES,
        health=CURL_LIVE,
        key=ROOT,
        init=f"{ALIAS}\n/usr/bin/mc mb store/uploads || true",
    ),
    Setup(
        "program-in-opt-bin",
        entrypoint="bash -c 'mkdir -p /data/uploads{1..3} && /opt/bin/minio server /data --console-address :9500'",
        variables=ROOT_VARIABLES,
        health=Succeeds("curl -f http://localhost:9500/minio/health/live"),
        key=ROOT,
        bucket="uploads2",
    ),
    Setup(
        "shared-variables-file",
        command="server --console-address :9001 /data/",
        variables=ROOT_VARIABLES | {"MINIO_PORT": "9000"},
        health=CURL_LIVE,
        key=ROOT,
        init=f"{ALIAS}\nmc mb -p store/uploads",
    ),
    with_init("folder-and-waiting-client", "mc mb -p store/uploads", health=CURL_LIVE, volumes=(), folders=("/data",)),
    with_init("client-after-mc-ready", "mc mb -p store/uploads"),
    Setup(
        "export-with-older-variables",
        command="server /export",
        variables={"MINIO_ACCESS_KEY": ROOT[0], "MINIO_SECRET_KEY": ROOT[1]},
        volumes=("/export",),
        health=CURL_LIVE,
        key=ROOT,
        init=f"{ALIAS}\nmc mb store/uploads || true",
    ),
    Setup(
        "bitnami-provisioning",
        is_bitnami=True,
        variables=ROOT_VARIABLES | {"MINIO_LOG_LEVEL": "DEBUG"},
        user=1001,
        volumes=(),
        folders=("/bitnami/minio/data",),
        health=LIVE,
        inside=f"""
            wait-for-port --host=storage --state=inuse --timeout=120 9000
            mc alias set store http://storage:9000 {ROOT[0]} {ROOT[1]}
            mc admin service restart store --wait --json
            sleep 5
            mc ready store
            mc admin user add store {APP[0]} {APP[1]}
            mc admin user info store {APP[0]} | grep '^PolicyName: readwrite' || mc admin policy attach store readwrite --user={APP[0]}
            mc admin user enable store {APP[0]}
            mc mb store/uploads --ignore-existing""",
        key=APP,
    ),
]

SETUPS = CI + COMMAND_LINES + BITNAMI + INIT_CONTAINERS + SAMPLE

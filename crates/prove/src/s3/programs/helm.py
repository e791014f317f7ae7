"""Installs the chart in a real API server, and runs the commands of its pods as processes."""
import atexit
import base64
import json
import os
import ssl
import subprocess
import urllib.request

import machines
from machines import Machine, shell
from stores import running, until

machines.isolate()
atexit.register(machines.end_all)
SECRET = dict(KVFS_CLUSTER_SECRET="the secret of this cluster", **machines.ROOT)

shell("openssl genrsa -out accounts.key 2048 2> /dev/null && echo token,admin,1,system:masters > tokens.csv")
etcd = ["etcd", "--data-dir", "etcd", "--listen-client-urls", "http://127.0.0.1:2379", "--advertise-client-urls", "http://127.0.0.1:2379"]
api = """kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --bind-address 127.0.0.1 --advertise-address 10.0.0.254
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key --service-account-issuer https://127.0.0.1
    --token-auth-file tokens.csv --service-cluster-ip-range 10.1.0.0/24""".split()


def ask(path, document=None):
    headers = {"authorization": "Bearer token", "content-type": "application/json"}
    request = urllib.request.Request(f"https://127.0.0.1:6443{path}", document and json.dumps(document).encode(), headers)
    with urllib.request.urlopen(request, context=ssl.create_default_context(cafile="certs/apiserver.crt")) as response:
        return json.load(response)


with running(etcd), running(api):
    data = {name: base64.b64encode(value.encode()).decode() for name, value in SECRET.items()}
    until(lambda: ask("/api/v1/namespaces/default/secrets", {"metadata": {"name": "secret"}, "data": data}))
    install = ["helm", "install", "kvfs", os.path.join(os.environ["MANUAL"], "../packaging/helm/kvfs")]
    install += ["--kube-apiserver", "https://127.0.0.1:6443", "--kube-token", "token", "--kube-ca-file", "certs/apiserver.crt"]
    assert b"existingSecret" in subprocess.run(install, capture_output=True, check=False).stderr
    values = "existingSecret=secret,disks.count=2,buckets={uploads},ingress.enabled=true,ingress.host=s3.test"
    subprocess.run([*install, "--set", values], check=True, stdout=subprocess.DEVNULL)
    spec = ask("/apis/apps/v1/namespaces/default/statefulsets/kvfs")["spec"]

container = spec["template"]["spec"]["containers"][0]
assert container["args"] == ["server", *(it["mountPath"] for it in container["volumeMounts"][1:])], container
variables = {it["name"]: it.get("value", "") for it in container["env"]} | SECRET
pods = [Machine(f"kvfs-{nth}", len(container["args"]) - 1, **variables) for nth in range(spec["replicas"])]
with open("hosts", "w") as file:
    file.writelines(f"{pod.place.s3.split(':')[0]} {pod.name}.{spec['serviceName']}\n" for pod in pods)
shell("mount --bind hosts /etc/hosts")
for pod in pods:
    pod.start()
pods[0].ready().store().s3.put_object(Bucket="uploads", Key="a", Body=b"hello")
pods[0].kill()
assert pods[2].ready().store().s3.get_object(Bucket="uploads", Key="a")["Body"].read() == b"hello"
print(f"helm install succeeds, and its {len(pods)} pods form a cluster that survives the loss of the first")

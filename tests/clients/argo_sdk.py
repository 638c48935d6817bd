"""Uses Argo's REST API through its own SDK and through Hera. Arguments: the token and the CA file."""

import io
import json
import sys
import tarfile
from collections.abc import Iterator
from typing import Any

import argo_workflows
import requests
from argo_workflows.api.artifact_service_api import ArtifactServiceApi
from argo_workflows.api.info_service_api import InfoServiceApi
from argo_workflows.api.workflow_service_api import WorkflowServiceApi
from hera.workflows import Artifact, Container, NoneArchiveStrategy, Steps, Workflow, WorkflowsService

HOST = "https://127.0.0.1:2746"
TOKEN, CA_FILE = sys.argv[1:]
# The SDK cannot decode streams, and its type checks refuse Argo's own answers.
RAW: dict[str, Any] = {"_preload_content": False}
UNCHECKED: dict[str, Any] = {"_check_return_type": False}

configuration = argo_workflows.Configuration(host=HOST, ssl_ca_cert=CA_FILE)
client = argo_workflows.ApiClient(configuration, header_name="Authorization", header_value=f"Bearer {TOKEN}")
workflows = WorkflowServiceApi(client)
hera = WorkflowsService(host=HOST, token=TOKEN, verify_ssl=CA_FILE, namespace="default")


def results(response: Any) -> Iterator[Any]:
    return (json.loads(line)["result"] for line in response)


def submit() -> str:
    with Workflow(generate_name="sdk-", entrypoint="main", namespace="default", workflows_service=hera) as workflow:
        write = Container(
            name="write",
            image="busybox",
            command=["sh", "-c", "mkdir /tmp/d; echo 42 > /tmp/d/n; echo 7 > /tmp/f; echo one; sleep 1; echo two"],
            outputs=[
                Artifact(name="packed", path="/tmp/d"),
                Artifact(name="plain", path="/tmp/f", archive=NoneArchiveStrategy()),
            ],
        )
        read = Container(
            name="read", image="busybox", command=["cat", "/tmp/in/n"], inputs=[Artifact(name="in", path="/tmp/in")]
        )
        with Steps(name="main"):
            step: Any = write(name="write")
            read(name="read", arguments=[step.get_artifact("packed").with_name("in")])
    created: Any = workflow.create()
    return created.metadata.name


def check_streams(name: str) -> None:
    changes = workflows.watch_workflows("default", list_options_field_selector=f"metadata.name={name}", **RAW)
    log = list(results(workflows.workflow_logs("default", name, log_options_follow=True, **RAW)))
    assert [entry["content"] for entry in log] == ["one", "two", "42"], log
    assert any(change["object"].get("status", {}).get("phase") == "Succeeded" for change in results(changes))
    assert list(results(workflows.workflow_logs("default", "@latest", log_options_container="main", **RAW))) == log
    assert list(results(workflows.pod_logs("default", name, log[-1]["podName"], **RAW))) == log[-1:]
    events = workflows.watch_events("default", list_options_timeout_seconds="1", **RAW)
    assert any(event["involvedObject"]["name"].startswith(name) for event in results(events))
    headers = {"Authorization": f"Bearer {TOKEN}", "Accept": "text/event-stream"}
    sent = requests.get(f"{HOST}/api/v1/workflows/default/{name}/log?grep=42", headers=headers, verify=CA_FILE)
    assert json.loads(sent.text.removeprefix("data: "))["result"] == log[-1], sent.text


def check_downloads(name: str) -> None:
    nodes = workflows.get_workflow("default", "@latest", **UNCHECKED)["status"]["nodes"]
    ids = {node["displayName"]: node["id"] for node in nodes.values()}
    artifacts = ArtifactServiceApi(client)
    for packed in [
        artifacts.get_output_artifact("default", name, ids["write"], "packed", **RAW),
        artifacts.get_input_artifact("default", name, ids["read"], "in", **RAW),
    ]:
        with tarfile.open(fileobj=io.BytesIO(packed.read()), mode="r:gz") as archive:
            file = archive.extractfile("d/n")
            assert file and file.read() == b"42\n"
    assert artifacts.get_output_artifact("default", name, ids["write"], "plain", **RAW).read() == b"7\n"
    # Hera returns the bytes as Python prints them.
    assert hera.get_artifact_file("workflows", name, ids["write"], "packed/n", "outputs") == str(b"42\n")


def check_lists(name: str) -> None:
    def listed(namespace: str, **options: str) -> list[str]:
        items = workflows.list_workflows(namespace, **options, **UNCHECKED)["items"]
        return [item["metadata"]["name"] for item in items]

    assert listed("") == listed("default", name_filter="Prefix", list_options_field_selector="metadata.name=sdk")
    assert listed("") == [name]
    assert hera.get_workflow("@latest").metadata.name == name
    assert InfoServiceApi(client).get_version().version == hera.get_version().version
    assert InfoServiceApi(client).get_user_info().subject == hera.get_user_info().subject
    workflows.delete_workflow("default", name, force=True)
    assert listed("") == []


submitted = submit()
check_streams(submitted)
check_downloads(submitted)
check_lists(submitted)
print("done")

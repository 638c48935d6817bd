"""Submits workflows with Hera through Argo's REST API. Arguments: the token and the CA file."""

import sys
from pathlib import Path

import yaml
from hera.exceptions import BadRequest, Unauthorized
from hera.workflows import Container, Steps, Workflow, WorkflowsService, WorkflowTemplate, models


def service(token):
    return WorkflowsService(
        host="https://127.0.0.1:2746", token=token, verify_ssl=sys.argv[2], namespace="default"
    )


def build(kind, token=sys.argv[1], entrypoint="main", **metadata):
    with kind(entrypoint=entrypoint, namespace="default", workflows_service=service(token), **metadata) as w:
        echo = Container(name="echo", image="busybox", command=["echo", "hello"])
        with Steps(name="main"):
            echo(name="a")
    return w


def refused(error, action):
    try:
        action()
    except error:
        return True
    return False


done = build(Workflow, generate_name="hera-").create(wait=True, poll_interval=1)
assert done.status.phase == "Succeeded" and len(done.status.nodes) == 3, done.status
assert refused(BadRequest, build(Workflow, name="bad", entrypoint="nope").lint)
assert refused(Unauthorized, build(Workflow, token="wrong", name="stranger").create)

template = build(WorkflowTemplate, name="library")
template.create()
template.update()

api = service(sys.argv[1])
assert [w.metadata.name for w in api.list_workflows().items] == [done.metadata.name]
api.delete_workflow(done.metadata.name)
assert not api.list_workflows().items

# Hera's models are generated from Argo's schema, and drop any field that it lacks.
skim = Path(__file__).parents[2] / "examples/skim/skim.yaml"
manifest = yaml.safe_load(skim.read_text())
assert models.Workflow.model_validate(manifest).model_dump(mode="json", by_alias=True, exclude_unset=True) == manifest
print("done")

// The form that starts a workflow from a manifest or a WorkflowTemplate.

import { html, useState } from "../vendor/htm-preact.js";
import { pathOf, session, write } from "../api.js";
import { routeTo, sortedByName } from "../format.js";
import { useList } from "../live.js";
import { Action, Card, Heading } from "../ui.js";

const EXAMPLE = `apiVersion: argoproj.io/v1alpha1
kind: Workflow
metadata:
  generateName: hello-
spec:
  entrypoint: hello
  templates:
    - name: hello
      container:
        image: busybox
        command: [echo, hello]
`;

function fromTemplate(name, values) {
  const parameters = Object.entries(values).map(([name, value]) => ({ name, value }));
  return {
    apiVersion: "argoproj.io/v1alpha1",
    kind: "Workflow",
    metadata: { generateName: `${name}-`, labels: { "workflows.argoproj.io/workflow-template": name } },
    spec: { workflowTemplateRef: { name }, arguments: { parameters } },
  };
}

export function Submit(props) {
  const namespace = props.namespace || session().namespace;
  const templates = sortedByName(useList("workflowtemplates", namespace).data ?? []);
  const [manifest, setManifest] = useState(EXAMPLE);
  const [{ name, values }, setChoice] = useState({ name: "", values: {} });
  const template = templates.find((item) => item.metadata.name === name);

  const submit = async () => {
    if (!template && !manifest.trim()) throw new Error("The manifest is empty: paste one, or read it from a file.");
    const path = pathOf("workflows", namespace);
    const sent = template
      ? write("POST", path, fromTemplate(name, values))
      : write("POST", path, manifest, "application/yaml");
    location.hash = routeTo("workflows", await sent);
  };
  const field = (parameter) => html`<label key="${name} ${parameter.name}">
    ${parameter.name}
    <input
      value=${values[parameter.name] ?? parameter.value ?? ""}
      onInput=${(event) => setChoice({ name, values: { ...values, [parameter.name]: event.target.value } })}
    />
  </label>`;
  const editor = html`
    <label>
      Manifest
      <textarea rows="16" spellcheck=${false} value=${manifest} onInput=${(event) => setManifest(event.target.value)} />
    </label>
    <label>
      Or read it from a file
      <input type="file" accept=".yaml,.yml,.json" onChange=${(event) => event.target.files[0]?.text().then(setManifest)} />
    </label>
  `;
  return html`
    <${Heading} trail=${[["Workflows", "#/workflows"]]} title="Submit a workflow" />
    <${Card}>
      <div class="form">
        ${
          templates.length > 0 &&
          html`<label>
          Source
          <select name="source" onChange=${(event) => setChoice({ name: event.target.value, values: {} })}>
            <option value="">A manifest</option>
            ${templates.map(({ metadata }) => html`<option value=${metadata.name} selected=${metadata.name === name}>Template ${metadata.name}</option>`)}
          </select>
        </label>`
        }
        ${template ? template.spec.arguments?.parameters?.map(field) : editor}
        <div class="actions"><${Action} primary run=${submit}>Submit to ${namespace}<//></div>
      </div>
    <//>
  `;
}

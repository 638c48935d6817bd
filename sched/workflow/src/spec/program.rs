//! A workflow's spec together with the templates that it refers to, frozen when the workflow starts.

use super::{
    Graph, Hook, Invalid, LibraryRef, Location, Object, Spec, TEMPLATE_TYPES, Template, TemplateRef, decode,
    extras, items, text, without_nulls,
};
use crate::limits::{MAX_PROGRAM_BYTES, MAX_TASKS};
use crate::names::{CLUSTER_TEMPLATES, TEMPLATES};
use gaggle_sched::state::{Key, Store};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a template within a [`Program`].
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TemplateId {
    /// Empty for the workflow's own templates, otherwise `namespaced/NAME` or `cluster/NAME`.
    pub(crate) scope: String,
    /// `PARENT/TASK` for an inline template.
    pub(crate) name: String,
}

impl TemplateId {
    /// The template that a task or hook of this template calls.
    pub(crate) fn callee(&self, name: &str, reference: Option<&TemplateRef>) -> Self {
        match reference {
            Some(to) => Self { scope: scope(&to.name, to.cluster_scope), name: to.template.clone() },
            None => Self { scope: self.scope.clone(), name: name.into() },
        }
    }

    /// The name that users gave it; empty for an inline template.
    pub(crate) fn given_name(&self) -> &str {
        if self.name.contains('/') { "" } else { &self.name }
    }
}

fn scope(name: &str, is_cluster: bool) -> String {
    format!("{}/{name}", if is_cluster { "cluster" } else { "namespaced" })
}

/// The JSON that a [`Program`] is compiled from.
#[derive(Clone, Serialize, Deserialize)]
pub struct Source {
    /// The workflow's spec, merged with that of its `workflowTemplateRef`.
    pub spec: Value,
    /// The templates of each WorkflowTemplate and ClusterWorkflowTemplate in use, by scope.
    pub libraries: BTreeMap<String, Value>,
    /// What `artifactRepositoryRef` named when the workflow started.
    pub repository: Option<Location>,
    /// Whether `spec.workflowTemplateRef` names something that does not exist.
    #[serde(skip)]
    pub lacks_base: bool,
}

impl Source {
    /// Collects what a spec refers to. Validation reports what is missing.
    pub(crate) fn gather(store: &Store, namespace: &str, spec: &Value) -> Result<Self, Invalid> {
        let find = |name: &str, is_cluster| {
            let key = if is_cluster {
                Key::new(CLUSTER_TEMPLATES, "", name)
            } else {
                Key::new(TEMPLATES, namespace, name)
            };
            store.get(&key).map(|found| &found.value()["spec"])
        };
        let (mut spec, mut lacks_base) = (without_nulls(spec), false);
        if let Some(base) =
            decode::<Option<LibraryRef>>("spec.workflowTemplateRef", &spec["workflowTemplateRef"])?
        {
            if !items(&spec["templates"]).is_empty() {
                return Err(Invalid::new("spec.templates", "cannot be combined with workflowTemplateRef"));
            }
            match find(&base.name, base.cluster_scope) {
                Some(base) => spec = overlay(without_nulls(base), &spec),
                None => lacks_base = true,
            }
        }
        let (mut libraries, mut bytes, mut unread) = (BTreeMap::new(), spec.to_string().len(), vec![&spec]);
        while let Some(value) = unread.pop() {
            if bytes > MAX_PROGRAM_BYTES {
                let limit = MAX_PROGRAM_BYTES >> 20;
                return Err(Invalid::new(
                    "spec",
                    format!("exceeds the limit of {limit} MiB, with the templates it refers to"),
                ));
            }
            unread.extend(items(value).iter().chain(value.as_object().into_iter().flat_map(Object::values)));
            let Some(to) = value.get("templateRef") else { continue };
            let (name, is_cluster) = (text(&to["name"]), to["clusterScope"] == true);
            if let Some(library) = find(name, is_cluster) {
                libraries.entry(scope(name, is_cluster)).or_insert_with(|| {
                    bytes += library["templates"].to_string().len();
                    unread.push(&library["templates"]);
                    without_nulls(&library["templates"])
                });
            }
        }
        Ok(Self { spec, libraries, repository: None, lacks_base })
    }
}

/// Merges `top` over `base`: maps by key, lists of named objects by name.
pub(crate) fn overlay(base: Value, top: &Value) -> Value {
    match (base, top) {
        (Value::Object(mut base), Value::Object(top)) => {
            for (key, value) in top {
                let slot = base.entry(key).or_insert(Value::Null);
                *slot = overlay(slot.take(), value);
            }
            base.into()
        }
        (Value::Array(mut base), Value::Array(top)) if top.iter().all(|item| item["name"].is_string()) => {
            let inherited = base.len();
            for item in top {
                match base[..inherited].iter_mut().find(|old| old["name"] == item["name"]) {
                    // A parameter keeps its `enum`. Anything else has one source, which is replaced.
                    Some(old) if old.get("enum").is_some() => *old = overlay(old.take(), item),
                    Some(old) => *old = item.clone(),
                    None => base.push(item.clone()),
                }
            }
            base.into()
        }
        _ => top.clone(),
    }
}

/// A decoded workflow spec with all the templates that it can call. It is stored as its [`Source`].
#[derive(Deserialize)]
#[serde(try_from = "Source")]
pub struct Program {
    pub(crate) spec: Spec,
    /// The JSON that it was compiled from.
    pub source: Source,
    /// The decoded templates, including inline ones.
    pub templates: BTreeMap<TemplateId, Template>,
}

impl TryFrom<Source> for Program {
    type Error = Invalid;

    fn try_from(source: Source) -> Result<Self, Invalid> {
        let mut spec: Spec = decode("spec", &extras::split(&source.spec).typed)?;
        add_exit_hook(&mut spec.hooks, &spec.on_exit, "spec")?;
        let mut pending = Vec::new();
        for (scope, list) in source.libraries.iter().chain([(&String::new(), &source.spec["templates"])]) {
            let owner = if scope.is_empty() { "spec" } else { scope };
            for (index, json) in items(list).iter().enumerate().rev() {
                let id = TemplateId { scope: scope.clone(), name: text(&json["name"]).into() };
                pending.push((id, format!("{owner}.templates[{index}]"), json.clone()));
            }
        }
        let (mut templates, defaults_bytes) =
            (BTreeMap::new(), source.spec["templateDefaults"].to_string().len());
        while let Some((id, field, json)) = pending.pop() {
            if templates.len() * defaults_bytes > MAX_PROGRAM_BYTES {
                return Err(Invalid::new(
                    "spec.templateDefaults",
                    "too large to be applied to this many templates",
                ));
            }
            if templates.contains_key(&id) {
                return Err(Invalid::new(format!("{field}.name"), format!("'{}' is not unique", id.name)));
            }
            let template = compile(&id, field, with_defaults(&spec.template_defaults, &json), &mut pending)?;
            templates.insert(id, template);
        }
        Ok(Self { spec, source, templates })
    }
}

fn with_defaults(defaults: &Object, template: &Value) -> Value {
    let is_group = template.get("steps").or(template.get("dag")).is_some();
    let mut defaults = defaults.clone();
    defaults.retain(|name, _| match name.as_str() {
        "timeout" | "activeDeadlineSeconds" => !is_group,
        name => !TEMPLATE_TYPES.contains(&name) || template.get(name).is_some(),
    });
    overlay(defaults.into(), template)
}

fn add_exit_hook(hooks: &mut BTreeMap<String, Hook>, on_exit: &str, field: &str) -> Result<(), Invalid> {
    let hook = Hook { template: on_exit.into(), ..Hook::default() };
    if !on_exit.is_empty() && hooks.insert("exit".into(), hook).is_some() {
        return Err(Invalid::new(format!("{field}.onExit"), "cannot be combined with hooks.exit"));
    }
    Ok(())
}

/// Decodes and indexes a template. Its inline templates are added to `pending`.
fn compile(
    id: &TemplateId,
    field: String,
    json: Value,
    pending: &mut Vec<(TemplateId, String, Value)>,
) -> Result<Template, Invalid> {
    let decoded = decode(&field, &extras::split(&json).typed)?;
    if TEMPLATE_TYPES.iter().filter(|name| json.get(name).is_some()).count() != 1 {
        return Err(Invalid::new(field, format!("needs exactly one of {}", TEMPLATE_TYPES.join(", "))));
    }
    let mut template = Template { results: results(&json.to_string()), json, field, ..decoded };
    let groups = template.groups().iter().enumerate();
    let places = groups.flat_map(|(group, tasks)| (0..tasks.len()).map(move |index| (group, index)));
    let places: Vec<_> = places.map(|place| (place, template.task_field(place.0, place.1))).collect();
    if places.len() > MAX_TASKS {
        return Err(Invalid::new(
            template.field,
            format!("exceeds the limit of {MAX_TASKS} tasks: use a loop"),
        ));
    }
    let steps = template.steps.iter_mut().flatten().flatten();
    for (task, (place, field)) in
        steps.chain(template.dag.iter_mut().flat_map(|dag| &mut dag.tasks)).zip(places)
    {
        if template.places.insert(task.name.clone(), place).is_some() {
            return Err(Invalid::new(format!("{field}.name"), format!("'{}' is not unique", task.name)));
        }
        let callees = [!task.template.is_empty(), task.template_ref.is_some(), task.inline.is_some()];
        if callees.into_iter().filter(|is_set| *is_set).count() != 1 {
            return Err(Invalid::new(field, "needs exactly one of template, templateRef, inline"));
        }
        add_exit_hook(&mut task.hooks, &task.on_exit, &field)?;
        if let Some(inline) = task.inline.take() {
            task.template = format!("{}/{}", id.name, task.name);
            pending.push((id.callee(&task.template, None), format!("{field}.inline"), inline.into()));
        }
    }
    let graph = template.dag.as_ref().map(|dag| Graph::new(&template, &dag.tasks)).transpose()?;
    if let Some((dag, graph)) = template.dag.as_mut().zip(graph) {
        dag.graph = graph;
    }
    Ok(template)
}

/// The names in front of `outputs.result`, whether they are written with dots or with brackets.
fn results(json: &str) -> BTreeSet<String> {
    let words = json.split(|c: char| !c.is_alphanumeric() && c != '-' && c != '_');
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    words
        .windows(3)
        .filter(|words| words[1..] == ["outputs", "result"])
        .map(|words| words[0].into())
        .collect()
}

//! Validation at submission. Each check reports the first problem, with its field.

mod external;
mod options;
mod template;
mod variables;

use crate::expr;
use crate::spec::{
    Arguments, CronSpec, Hook, Invalid, Program, Source, Spec, Template, TemplateId, decode, text,
};
use crate::time::parse_duration;
use gaggle_sched::state::Store;
use serde_json::Value;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use variables::Visible;

const MAX_WARNINGS: usize = 20;

type Checked = Result<(), Invalid>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Usage {
    Run,
    /// A CronWorkflow's spec. The templates that it refers to may be created later.
    Schedule,
    /// A WorkflowTemplate. Its callers may also supply the entrypoint and the arguments.
    Library,
}

/// Validates an object of one of Argo's four kinds. Only [`Validation::new`] needs the store.
pub struct Validation<'a> {
    object: &'a Value,
    usage: Usage,
    source: Result<Source, Invalid>,
}

impl<'a> Validation<'a> {
    /// Gathers from the store the templates that `object` refers to. A failure is reported by the later checks.
    pub fn new(store: &Store, object: &'a Value) -> Self {
        let (usage, spec) = match text(&object["kind"]) {
            "Workflow" => (Usage::Run, &object["spec"]),
            "CronWorkflow" => (Usage::Schedule, &object["spec"]["workflowSpec"]),
            _ => (Usage::Library, &object["spec"]),
        };
        let source = ensure(spec.is_object(), "spec", "is required");
        Self {
            object,
            usage,
            source: source.and_then(|()| Source::gather(store, text(&object["metadata"]["namespace"]), spec)),
        }
    }

    /// `check_types` checks the Kubernetes types in the program, whose schema this crate lacks.
    pub fn run(self, check_types: fn(&Program) -> Checked) -> Checked {
        let Self { object, usage, source } = self;
        // The name becomes a label, for a CronWorkflow with a time appended.
        let limit = if usage == Usage::Schedule { 52 } else { 63 };
        ensure(
            text(&object["metadata"]["name"]).len() <= limit,
            "metadata.name",
            format!("must have at most {limit} characters"),
        )?;
        let checked = source
            .and_then(Program::try_from)
            .and_then(|found| program(&found, usage).and_then(|_| check_types(&found)));
        if usage != Usage::Schedule {
            return checked;
        }
        cron(&object["spec"])?;
        checked.map_err(in_cron_workflow)
    }

    /// What a valid object asks for in vain: fields without effect, tags that stay as text, and wrong calls.
    pub fn warnings(self) -> Vec<String> {
        let found = self.source.and_then(Program::try_from).and_then(|found| program(&found, self.usage));
        let locate =
            |warning| if self.usage == Usage::Schedule { in_cron_workflow(warning) } else { warning };
        let of_schedule = (self.usage == Usage::Schedule).then(|| cron(&self.object["spec"]));
        let all = of_schedule.into_iter().flatten().flatten().chain(found.into_iter().flatten().map(locate));
        let mut warnings: Vec<_> = all.take(MAX_WARNINGS + 1).map(|one| one.to_string()).collect();
        if warnings.len() > MAX_WARNINGS {
            warnings[MAX_WARNINGS] = "further warnings are left out".into();
        }
        warnings
    }
}

fn in_cron_workflow(Invalid { field, message }: Invalid) -> Invalid {
    let field = field.strip_prefix("spec").map_or(field.clone(), |rest| format!("spec.workflowSpec{rest}"));
    Invalid::new(field, message)
}

/// Checks only that some fields of a workflow's spec have the right types.
pub fn fields(spec: &Value) -> Checked {
    decode::<Spec>("spec", spec).map(drop)
}

fn ensure(holds: bool, field: impl Into<String>, message: impl Into<String>) -> Checked {
    if holds { Ok(()) } else { Err(Invalid::new(field, message)) }
}

/// Checks a value now, unless tags make it known only at run time.
fn literal<T>(
    field: impl Into<String>,
    value: Option<&str>,
    check: impl Fn(&str) -> Result<T, String>,
) -> Checked {
    let value = value.filter(|value| is_literal(value));
    value.map(check).transpose().map(drop).map_err(|why| Invalid::new(field, why))
}

/// Checks an expression now, unless tags make it known only at run time. Returns its warnings.
fn expression(field: &str, source: Option<&str>) -> Result<Vec<Invalid>, Invalid> {
    let Some(source) = source.filter(|source| is_literal(source)) else { return Ok(Vec::new()) };
    let warnings = expr::warnings(source).map_err(|why| Invalid::new(field, why))?;
    Ok(warnings.into_iter().map(|warning| Invalid::new(field, warning)).collect())
}

fn is_literal(value: &str) -> bool {
    !value.is_empty() && !value.contains("{{")
}

/// Checks a CronWorkflow's own fields, and returns their warnings.
fn cron(spec: &Value) -> Result<Vec<Invalid>, Invalid> {
    let spec: CronSpec = decode("spec", spec)?;
    ensure(spec.schedules().next().is_some(), "spec.schedules", "at least one schedule is required")?;
    literal("spec.timezone", spec.zone(), gaggle_sched::controller::schedule::zone)?;
    for schedule in spec.schedules() {
        spec.parse(schedule).map_err(|why| Invalid::new("spec.schedules", why))?;
    }
    let mut warnings = Vec::new();
    for tag in expr::tags(&spec.when) {
        warnings.extend(expression("spec.when", tag.strip_prefix('='))?);
    }
    let stop = spec.stop_strategy.as_ref().map(|stop| &*stop.expression);
    warnings.extend(expression("spec.stopStrategy.expression", stop)?);
    Ok(warnings)
}

/// Returns the warnings of a valid program.
pub(crate) fn program(program: &Program, usage: Usage) -> Result<Vec<Invalid>, Invalid> {
    if program.source.lacks_base {
        let why = "the template does not exist: create it first";
        return ensure(usage != Usage::Run, "spec.workflowTemplateRef", why).map(|()| Vec::new());
    }
    let own = program.templates.keys().filter(|id| id.scope.is_empty());
    let mut checker = Checker {
        program,
        usage,
        seen: own.clone().collect(),
        pending: own.collect(),
        checked_defaults: BTreeSet::new(),
        warnings: RefCell::default(),
        spent: Cell::new(0),
    };
    checker.spec()?;
    while let Some(id) = checker.pending.pop() {
        checker.template(id, &program.templates[id])?;
    }
    Ok(checker.warnings.into_inner())
}

/// Visits the workflow's own templates, and those of others that it can reach.
struct Checker<'a> {
    program: &'a Program,
    usage: Usage,
    seen: BTreeSet<&'a TemplateId>,
    pending: Vec<&'a TemplateId>,
    /// The fields of the inputs whose defaults some caller relies on.
    checked_defaults: BTreeSet<String>,
    warnings: RefCell<Vec<Invalid>>,
    spent: Cell<usize>,
}

impl<'a> Checker<'a> {
    fn warn(&self, field: impl Into<String>, message: impl Into<String>) {
        let warning = Invalid::new(field, message);
        let mut warnings = self.warnings.borrow_mut();
        if warnings.len() <= MAX_WARNINGS && !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    fn expression(&self, field: &str, source: Option<&str>) -> Checked {
        expression(field, source)?.into_iter().for_each(|warning| self.warn(warning.field, warning.message));
        Ok(())
    }

    fn spec(&mut self) -> Checked {
        let (spec, is_library) = (&self.program.spec, self.usage == Usage::Library);
        template::names("spec.arguments", &spec.arguments)?;
        self.sources("spec.arguments", &spec.arguments)?;
        external::metrics("spec", &spec.metrics)?;
        ensure(is_library || !spec.entrypoint.is_empty(), "spec.entrypoint", "is required")?;
        if !spec.entrypoint.is_empty() {
            let id = TemplateId::default().callee(&spec.entrypoint, None);
            let entrypoint = self.callee("spec.entrypoint", &id)?;
            self.defaults(&id, &spec.arguments)?;
            if !is_library {
                template::arguments("spec.arguments", &spec.arguments, entrypoint)?;
            }
        }
        self.hooks("spec", &TemplateId::default(), &spec.hooks, Some(&spec.arguments))?;
        literal(
            "spec.podGC.deleteDelayDuration",
            spec.pod_gc.delete_delay_duration.as_deref(),
            parse_duration,
        )?;
        self.retry_strategy("spec", spec.retry_strategy.as_ref())?;
        self.options("spec", &self.program.source.spec);
        for (name, from) in &spec.workflow_metadata.labels_from {
            self.expression(&format!("spec.workflowMetadata.labelsFrom.{name}"), Some(&from.expression))?;
        }
        for (index, claim) in spec.volume_claim_templates.iter().enumerate() {
            ensure(
                claim["metadata"]["name"].is_string(),
                format!("spec.volumeClaimTemplates[{index}].metadata.name"),
                "is required",
            )?;
        }
        self.tags("spec", &self.program.source.spec, &["templates", "templateDefaults"], &Visible::default())
    }

    /// `None` for a template whose WorkflowTemplate may be created later.
    fn callee(&mut self, field: &str, id: &TemplateId) -> Result<Option<&'a Template>, Invalid> {
        ensure(
            !id.scope.contains("{{") && !id.name.contains("{{"),
            field,
            "tags in template names are not supported",
        )?;
        if let Some((id, template)) = self.program.templates.get_key_value(id) {
            self.pending.extend(self.seen.insert(id).then_some(id));
            return Ok(Some(template));
        }
        Err(Invalid::new(
            field,
            match id.scope.split_once('/') {
                None => format!("template '{}' is not defined", id.name),
                Some(_) if self.usage != Usage::Run => return Ok(None),
                Some((_, name)) if self.program.source.libraries.contains_key(&id.scope) => {
                    format!("'{name}' has no template '{}'", id.name)
                }
                Some(("cluster", name)) => {
                    format!("the ClusterWorkflowTemplate '{name}' does not exist: create it first")
                }
                Some((_, name)) => format!("the WorkflowTemplate '{name}' does not exist: create it first"),
            },
        ))
    }

    /// A hook without arguments gets the `inherited` ones.
    fn hooks(
        &mut self,
        owner: &str,
        caller: &TemplateId,
        hooks: &BTreeMap<String, Hook>,
        inherited: Option<&Arguments>,
    ) -> Checked {
        for (name, hook) in hooks {
            let field = format!("{owner}.hooks.{name}");
            template::name(&field, name, "-_")?;
            ensure(
                name == "exit" || hook.expression.is_some(),
                format!("{field}.expression"),
                "is required",
            )?;
            self.expression(&format!("{field}.expression"), hook.expression.as_deref())?;
            let id = caller.callee(&hook.template, hook.template_ref.as_ref());
            let callee = self.callee(&field, &id)?;
            self.sources(&format!("{field}.arguments"), &hook.arguments)?;
            let inherited = inherited
                .filter(|_| hook.arguments.parameters.is_empty() && hook.arguments.artifacts.is_empty());
            self.defaults(&id, inherited.unwrap_or(&hook.arguments))?;
            if inherited.is_none() || self.usage != Usage::Library {
                template::arguments(
                    &format!("{field}.arguments"),
                    inherited.unwrap_or(&hook.arguments),
                    callee,
                )?;
            }
        }
        Ok(())
    }
}

//! `memoize`: outputs cached in a ConfigMap of the workflow's namespace.

use super::variables::Scope;
use super::{Outcome, Pass};
use crate::limits::MAX_VALUE_BYTES;
use crate::names::CONFIG_MAPS;
use crate::record::{Memo, NODES, Node, Phase, Values, compact};
use crate::spec::{Template, overlay};
use crate::time::Millis;
use gaggle_sched::state::Key;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const TYPE_LABEL: &str = "workflows.argoproj.io/configmap-type";

#[derive(Serialize, Deserialize)]
struct Entry {
    #[serde(default)]
    outputs: Values,
    created: Millis,
    /// The node record that keeps the artifacts among the outputs.
    record: String,
}

impl Pass<'_> {
    /// Ends the node with cached outputs, if there are any.
    pub(super) fn recall(&self, node: &mut Node, template: &Template) -> Outcome<bool> {
        let Some(memoize) = &template.memoize else { return Ok(false) };
        let env = self.env(Scope::of(node));
        let (cache_name, key) = (env.render(&memoize.cache.config_map.name)?, env.render(&memoize.key)?);
        let max_age = env.duration(memoize.max_age.as_deref())?;
        drop(env);
        // A bad name or key is refused before the work is done.
        self.new_cache(&cache_name, json!({&key: ""}))?;
        let entry = self
            .cache(&cache_name)?
            .and_then(|cache| serde_json::from_str(cache["data"][&key].as_str()?).ok());
        let entry = entry.filter(|entry: &Entry| {
            max_age.is_none_or(|age| self.now - entry.created <= age) && self.has_artifacts(entry)
        });
        node.memo = Some(Memo { cache_name, key, hit: entry.is_some() });
        let Some(entry) = entry else { return Ok(false) };
        node.outputs = entry.outputs;
        self.end(node, Phase::Succeeded, None);
        Ok(true)
    }

    fn has_artifacts(&self, entry: &Entry) -> bool {
        let key = Key::new(NODES, &self.records.key.namespace, &entry.record);
        let unsaved = || self.nodes.values().find(|node| self.records.node_key(&node.path) == key).cloned();
        let producer = || unsaved().or_else(|| self.records.store.get(&key)?.typed::<Node>());
        entry.outputs.artifacts.is_empty() || producer().is_some_and(|node| node.outputs == entry.outputs)
    }

    pub(super) fn remember(&mut self, node: &mut Node) -> Outcome {
        let Some(memo) = node.memo.as_ref().filter(|memo| !memo.hit && node.phase == Phase::Succeeded) else {
            return Ok(());
        };
        let entry = Entry {
            outputs: node.outputs.clone(),
            created: self.now,
            record: self.records.node_key(&node.path).name,
        };
        let data = json!({&memo.key: compact(&entry).to_string()});
        let key = Key::new(CONFIG_MAPS, &self.records.key.namespace, &memo.cache_name);
        let cache = match self.cache(&key.name)? {
            Some(cache) => Some(overlay(cache.clone(), &json!({"data": data})))
                .filter(|cache| cache.to_string().len() <= MAX_VALUE_BYTES)
                .ok_or_else(|| format!("the ConfigMap {} is full: delete it", key.name)),
            None => self
                .new_cache(&key.name, data)
                .and_then(|cache| self.ledger.charge(&CONFIG_MAPS, &key.namespace, &cache).map(|()| cache)),
        };
        match cache {
            Ok(cache) => self.write(key, cache),
            Err(why) => node.message = Some(format!("not memoized: {why}")),
        }
        Ok(())
    }

    /// The label keeps workflows from writing to ConfigMaps that are not caches.
    fn cache(&self, name: &str) -> Outcome<Option<&Value>> {
        match self.object(&Key::new(CONFIG_MAPS, &self.records.key.namespace, name)) {
            Some(map) if map["metadata"]["labels"][TYPE_LABEL] != "Cache" => Err(format!(
                "the ConfigMap {name} is not a cache: label it {TYPE_LABEL}=Cache, or use another name"
            )),
            found => Ok(found),
        }
    }

    fn new_cache(&self, name: &str, data: Value) -> Outcome<Value> {
        let mut cache =
            self.owned_object("ConfigMap", name, json!({"data": data}), self.records.store.revision());
        cache["metadata"]["ownerReferences"] = json!([]);
        cache["metadata"]["labels"] = json!({TYPE_LABEL: "Cache"});
        self.rules.prepare(CONFIG_MAPS.as_str(), cache).map_err(|why| format!("memoize: {why}"))
    }
}

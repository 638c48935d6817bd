//! The `data` template: lists a bucket and transforms the list of keys.

use gaggle_base::bucket::Bucket;
use gaggle_base::web::{Client, Waiting, through_outages};
use gaggle_sched::state::View;
use gaggle_workflow::expr::Env;
use gaggle_workflow::limits::MAX_VALUE_BYTES;
use gaggle_workflow::record::Values;
use gaggle_workflow::task::{Listing, Report, Request};
use serde_json::Value;
use std::cell::Cell;

pub(super) async fn run(
    view: &View,
    namespace: &str,
    client: Client,
    request: &Request,
    waiting: &Waiting,
) -> Result<Report, String> {
    let Listing { location, expressions } =
        serde_json::from_str(&request.template).map_err(|error| error.to_string())?;
    let keys = async {
        let bucket = Bucket::open(&location, view, namespace, client)?;
        through_outages(waiting, || bucket.list(location.key())).await
    };
    let mut data = Value::from(keys.await.map_err(|error| format!("{location}: {error}"))?);
    let (now, spent) = (gaggle_model::now().as_millisecond(), Cell::new(0));
    for expression in &expressions {
        let next =
            Env::new(now, &spent, |name| (name == "data").then(|| data.clone())).evaluate(expression)?;
        data = next;
    }
    let result = data.to_string();
    if result.len() > MAX_VALUE_BYTES {
        return Err(format!(
            "the result exceeds the limit of {} MiB: use a longer key",
            MAX_VALUE_BYTES >> 20
        ));
    }
    Ok(Report { outputs: Values { result: Some(result), ..Values::default() }, error: None })
}

//! Limits that keep one workflow from exhausting the leader.

/// Nested template calls, as in Argo.
pub(crate) const MAX_DEPTH: u32 = 100;
pub(crate) const MAX_NODES: u64 = 200_000;
/// Parameters, results and loop items of one workflow together. Every node holds them in memory.
pub(crate) const MAX_WORKFLOW_BYTES: u64 = 128 << 20;
pub(crate) const MAX_ITEMS: usize = 100_000;
/// Tasks or steps in one template.
pub(crate) const MAX_TASKS: usize = 5_000;
/// Unfinished pods of one workflow. Further tasks wait.
pub(crate) const MAX_PODS: u64 = 1_000;
/// Unfinished nodes of one workflow, beyond which each loop runs one item at a time.
pub(crate) const MAX_OPEN_NODES: u64 = 5_000;
/// The inputs or the outputs of one node, a pod, or a loop's items.
pub const MAX_VALUE_BYTES: usize = 1 << 20;
/// A workflow's spec with all the templates that it refers to.
pub(crate) const MAX_PROGRAM_BYTES: usize = 2 << 20;
/// One output parameter. A longer `outputs.result` is cut to its end, as in Argo.
pub const MAX_OUTPUT_BYTES: usize = 256 << 10;
/// Time series of one namespace. A further one replaces the one that was updated longest ago.
pub const MAX_SERIES: usize = 1_000;
pub(crate) const MAX_SERIES_BYTES: usize = 4 << 10;
pub(crate) const MAX_EXPRESSION_BYTES: usize = 64 << 10;
pub(crate) const MAX_EXPRESSION_DEPTH: usize = 32;
/// The cost of one task's tags and expressions: one per byte produced, 32 per operation.
pub(crate) const MAX_COST: usize = 16 << 20;

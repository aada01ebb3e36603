/** The format of the recording that `build.py` embeds in the page, and its decoder. */

/**
 * @typedef {object} Recording
 * @property {Record<string, RecordedModel>} games models by name: a strategy, optionally followed
 *   by a restore case, as in `fenced`, `fenced.sink` or `fenced.sink_reconciled`
 * @property {Record<string, Record<string, Cell>>} cells verdicts by model name, then guarantee
 * @property {Record<string, Scenario>} story scenarios by the minute at which worker A resumes
 */

/**
 * The model checker's transitions for one strategy and restore case, as lookup tables.
 *
 * To save space, calls, results, snapshots and beliefs are indexes into `values`, and the tables
 * `made`, `restored` and `judged` are stored column by column.
 *
 * @typedef {object} RecordedModel
 * @property {string} case what the operator restores: "lease", "sink", "both", or "" for nothing
 * @property {boolean} mended whether `reconcile` runs after the restore
 * @property {number} last the clock's last tick
 * @property {[number, number]} start the initial snapshots of the lease table and the sink
 * @property {number[]} workers each worker's initial index into `nodes`
 * @property {WorkerNode[]} nodes
 * @property {number[][]} made calls: (snapshot, call) -> (result, new snapshot)
 * @property {number[][]} restored `reconcile`: (leases, sink) -> (result, new leases, new sink)
 * @property {number[][]} judged (history, tick, old belief, new belief, result, leases, sink) ->
 *   new history, for the moves that change it. A history is an index into `pasts`.
 * @property {[number, number, [number, number][]][]} stuck each (leases, sink) from which a new
 *   worker fails to complete the job, with that worker's (call, result) pairs
 * @property {string[][]} pasts the guarantees violated in each history
 * @property {any[]} values
 */

/**
 * A worker's state between two calls.
 *
 * @typedef {object} WorkerNode
 * @property {number} belief the [epoch, deadline] of the lease it assumes it holds, or null
 * @property {Record<string, number>} clock the node that follows a clock read, by tick
 * @property {Record<string, Record<string, number>>} calls the next node, by call and result
 */

/**
 * One call on the timeline, and the contents of both stores after it.
 *
 * @typedef {object} Frame
 * @property {number} tick
 * @property {string} actor "A", "B" or "operator"
 * @property {string} call
 * @property {Record<string, any>} arguments
 * @property {any} answer the call's result
 * @property {Snapshot} leases
 * @property {Snapshot} sink
 * @property {string[]} broken the guarantees violated so far
 * @property {boolean} [exited] whether this was the worker's last call (scheduler only)
 * @property {string} [pendingHolder] the holder, if it has yet to seal the sink (scheduler only)
 */

/**
 * @typedef {object} Cell
 * @property {string} verdict "holds" or "broken"
 * @property {number} schedules how many interleavings (for `stuck`, states) were checked
 * @property {number} broken how many of them violate the guarantee
 */

/**
 * @typedef {{ store: string, name: string, arguments: Record<string, any> }} Call
 * @typedef {any[]} Snapshot a store's row, and the document kept in the same database
 * @typedef {{ unfenced: Frame[], fenced: Frame[] }} Scenario
 */

/**
 * Decode zlib-compressed JSON from Base64.
 *
 * @param {string} base64
 * @returns {Promise<Recording>}
 */
export async function decodeRecording(base64) {
  const bytes = Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
  const stream = new Blob([bytes]).stream().pipeThrough(new DecompressionStream("deflate"));
  return new Response(stream).json();
}

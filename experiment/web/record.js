/**
 * What was recorded, as it comes out of the page.
 *
 * A row of the tables is a game: its entries say what each call answers on each row of the lease
 * table or the sink, where an answer leads a worker, and which promises a move breaks. All values
 * stand in `values`, and everywhere else a value is its place there.
 *
 * @typedef {{ store: string, name: string, arguments: Record<string, any> }} Call
 * @typedef {{ belief: number, clock: Record<string, number>,
 *   calls: Record<string, Record<string, number>> }} Place a worker between two of its calls
 * @typedef {{ case: string, mended: boolean, last: number, start: [number, number],
 *   workers: number[], nodes: Place[], made: number[][], restored: number[][], judged: number[][],
 *   stuck: [number, number, [number, number][]][], pasts: string[][], values: any[] }} Entries
 * @typedef {{ verdict: string, schedules: number, broken: number }} Cell
 * @typedef {any[]} Half a row, and the document that stands beside it in the same database
 * @typedef {{ tick: number, actor: string, call: string, arguments: Record<string, any>,
 *   answer: any, leases: Half, sink: Half, broken: string[], ended?: boolean, waits?: string }}
 *   Frame a call that was made, and what the tables hold after it; `ended`: its worker has finished;
 *   `waits`: who has the job and hasn't started
 * @typedef {{ unfenced: Frame[], fenced: Frame[] }} Night
 * @typedef {{ games: Record<string, Entries>, cells: Record<string, Record<string, Cell>>,
 *   story: Record<string, Night> }} Archive `story`: by when A wakes, in minutes after 12:00
 */

/**
 * Unpack what the page carries.
 *
 * @param {string} packed
 * @returns {Promise<Archive>}
 */
export async function unpacked(packed) {
  const bytes = Uint8Array.from(atob(packed), (letter) => letter.charCodeAt(0));
  const stream = new Blob([bytes]).stream().pipeThrough(new DecompressionStream("deflate"));
  return new Response(stream).json();
}

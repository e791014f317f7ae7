// Decides what the versions of a key say about an earlier time. It sends no request.
//
// `stateAt` must agree with crates/tools/cli/src/history/restore/versions.rs. The tests of both read the file
// version-cases.json beside it. `lastDelete` follows `kvfs undo -r`.

/** @typedef {import('./listing.js').Entry} Entry */
/** @typedef {import('./plan.js').Action} Action */

/**
 * @typedef {object} Earlier
 * @property {Action} [action] What leads back to the earlier state. Absent if the key is in that state.
 * @property {Entry} [source] The version or delete marker of that state.
 */

/** @typedef {{ time: number, deleted: number, replaced: number }} Losses The files that were lost from `time` on. */

/** The longest pause within one series of losses, in ms. `kvfs undo -r` has the same. */
const MAX_PAUSE_MS = 60_000;

/** @param {Entry} entry */
export const timeOf = entry => Date.parse(entry.changed ?? '');

/**
 * Compares a key with a moment.
 * @param {Entry[]} entries Its versions and delete markers, the newest first.
 * @param {number} moment
 * @returns {Earlier}
 */
export function stateAt(entries, moment) {
  const [current] = entries;
  const source = entries.find(it => timeOf(it) <= moment);
  if (source === current) return { source };
  if (source && !source.isDeleted) return { action: current.isDeleted ? 'undelete' : 'revert', source };
  // That marker has hidden something, of which no version is left.
  if (!source && entries.at(-1)?.isDeleted) return { action: 'forgotten' };
  return { action: current.isDeleted ? undefined : 'delete', source };
}

/**
 * Returns the last version of a key that is deleted, and the time of that delete.
 * @param {Entry[]} entries The newest comes first.
 */
export function lastDelete(entries) {
  const at = entries.findIndex(it => !it.isDeleted);
  return at > 0 ? { source: entries[at], time: timeOf(entries[at - 1]) } : undefined;
}

/** @type {(entries: Entry[]) => Losses[]} Returns each delete and each overwrite of a key. */
export const lossesOf = entries =>
  entries
    .filter((_, nth) => entries[nth + 1] && !entries[nth + 1].isDeleted)
    .map(it => ({ time: timeOf(it), deleted: it.isDeleted ? 1 : 0, replaced: it.isDeleted ? 0 : 1 }));

/** @type {(sum: Losses, more: Losses) => void} */
export function addLosses(sum, more) {
  sum.deleted += more.deleted;
  sum.replaced += more.replaced;
}

/** @type {(losses: Losses[]) => Losses[]} Joins the losses that no long pause separates. The newest series comes first. */
export function seriesOf(losses) {
  /** @type {Losses[]} */
  const series = [];
  for (const loss of losses.toSorted((a, b) => b.time - a.time)) {
    const later = series.at(-1);
    if (later && later.time - loss.time <= MAX_PAUSE_MS) {
      addLosses(later, loss);
      later.time = loss.time;
    } else {
      series.push({ ...loss });
    }
  }
  return series;
}

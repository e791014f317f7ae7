// The plan of a restore: which keys it changes, in which order, and whether it may begin. It sends no request.
//
// It must agree with crates/tools/cli/src/restore_plan.rs, which has the rules. The browser tests compare both.
import { count, size } from '../text.js';

/** @typedef {import('./feed.js').State} State */
/** @typedef {'undelete' | 'revert' | 'delete' | 'keep' | 'forgotten'} Action */
/** @typedef {{ code: string, message: string }} Obstacle */
/** @typedef {{ growth: { bytes: number, objects: number }, copied_bytes: number }} Cost */
/** @typedef {{ bytes: number | null, objects: number | null, changes: number }} Room */

/**
 * @typedef {object} Changed A key that has changed since the moment.
 * @property {string} key
 * @property {string} first The cursors of its first and last change.
 * @property {string} last
 * @property {State | null} earlier
 * @property {State | null} present
 * @property {boolean} isKept
 * @property {boolean} isAsThen
 */

/** @typedef {Changed & { action: Action, cost: Cost, error?: Obstacle | null }} Planned */
/** @typedef {{ start: string, keys: Planned[], kept: Planned[], room?: Room, refusal?: Obstacle }} Plan */

/** A request ends after so many keys, or bytes to copy. */
const BATCH_KEYS = 1000;
const BATCH_BYTES = 256 * 2 ** 20;

const NO_COST = { growth: { bytes: 0, objects: 0 }, copied_bytes: 0 };

/** @type {(changed: Map<string, Changed>, change: import('./feed.js').Change) => void} Adds the next change. */
export function addChange(changed, { key, key_hex, cursor, before, after, is_kept, restored }) {
  if (before?.state === after?.state) return;
  const id = `${key_hex ?? ''}/${key}`;
  const { first, earlier, isKept } = changed.get(id) ?? { first: cursor, earlier: before, isKept: is_kept };
  // An interrupted restore has brought some keys back already.
  const isAsThen = earlier?.state === after?.state || (earlier !== null && earlier.state === restored);
  changed.set(id, { key, first, last: cursor, earlier, present: after, isKept, isAsThen });
}

/** @type {(changed: Map<string, Changed>, start: string, deletesNew: boolean) => Plan} */
export function planOf(changed, start, deletesNew) {
  /** @type {(key: Changed) => Action} */
  const actionOf = ({ earlier, present, isKept }) => {
    if (!earlier) return deletesNew ? 'delete' : 'keep';
    if (!isKept) return 'forgotten';
    return present ? 'revert' : 'undelete';
  };
  const all = [...changed.values()]
    .filter(it => !it.isAsThen)
    .map(it => ({ ...it, action: actionOf(it), cost: NO_COST }));
  all.sort((a, b) => deletesLast(a, b) || (a.key < b.key ? -1 : 1));
  return { start, keys: all.filter(it => it.action !== 'keep'), kept: all.filter(it => it.action === 'keep') };
}

/** @type {(plan: Plan, from: number) => Planned[]} Returns the keys of the next request, and none at the end. */
export function batchOf({ keys }, from) {
  const batch = [];
  let bytes = 0;
  for (const key of keys.slice(from, from + BATCH_KEYS)) {
    if (bytes >= BATCH_BYTES || key.error || (isDelete(key) && !isDelete(keys[from]))) break;
    bytes += key.cost.copied_bytes;
    batch.push(key);
  }
  return batch;
}

/** @param {Plan} plan Puts the keys in order after the dry run. Sets `refusal` if the restore must not begin. */
export function decide(plan) {
  // Deletes come last, unless the other keys need their room in the quota.
  plan.keys.sort(
    (a, b) =>
      errorsLast(a, b) ||
      deletesLast(a, b) ||
      a.cost.growth.bytes - b.cost.growth.bytes ||
      a.cost.growth.objects - b.cost.growth.objects,
  );
  if (!plan.room || lackOfRoom(plan)) plan.keys.sort((a, b) => errorsLast(a, b) || deletesLast(b, a));
  plan.refusal = lackOfRoom(plan) ?? againstDeletes(plan);
}

/** @type {(plan: Plan, from: number) => void} Gives up the later deletes, if an object has not come back. */
export function stopDeletes(plan, from) {
  const refusal = againstDeletes(plan);
  if (refusal) for (const key of plan.keys.slice(from).filter(isDelete)) key.error ??= refusal;
}

/** @param {Plan} plan */
export const allowed = plan => plan.keys.filter(it => !it.error);

/** @param {Planned} key */
const isDelete = key => key.action === 'delete';

/** @type {(a: Planned, b: Planned) => number} */
const deletesLast = (a, b) => Number(isDelete(a)) - Number(isDelete(b));

/** @type {(a: Planned, b: Planned) => number} */
const errorsLast = (a, b) => Number(!b.error) - Number(!a.error);

/** @param {Plan} plan */
function lackOfRoom(plan) {
  const { room } = plan;
  if (!room) return undefined;
  const growth = allowed(plan).map(it => it.cost.growth);
  const changes = growth.length - room.changes;
  const bytes = excess(
    room.bytes,
    growth.map(it => it.bytes),
  );
  const objects = excess(
    room.objects,
    growth.map(it => it.objects),
  );
  const lack =
    (changes > 0 && `${count(changes, 'more change')} in the history. Raise \`kvfs bucket history --max-changes\``) ||
    (bytes > 0 && `${size(bytes)} more in the quota. Raise it in the settings`) ||
    (objects > 0 && `${count(objects, 'more object')} in the quota. Raise it in the settings`);
  return lack ? { code: 'QuotaExceeded', message: `The restore needs room for ${lack}.` } : undefined;
}

/** @param {Plan} plan A new object can be the last copy of one that does not come back, as after a rename. */
function againstDeletes(plan) {
  const isStuck = plan.keys.some(
    ({ action, error }) =>
      (action === 'undelete' || action === 'revert') && error && error.code !== 'PreconditionFailed',
  );
  const message =
    'Other files cannot come back, so no new ones are deleted. Remove that obstacle, or keep the new files.';
  return isStuck && allowed(plan).some(isDelete) ? { code: 'OperationAborted', message } : undefined;
}

/** @type {(room: number | null, steps: number[]) => number} As in a quota, only a step that grows can exceed the room. */
function excess(room, steps) {
  let left = room ?? Infinity;
  let most = 0;
  for (const step of steps) {
    left -= step;
    if (step > 0) most = Math.max(most, -left);
  }
  return most;
}

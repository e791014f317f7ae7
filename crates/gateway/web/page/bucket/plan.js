// Asks the server for the plan of a restore. The types are those of crates/gateway/s3-wire/src/plans/restore.rs.
import { plan as ask } from '../api.js';
import { count, number, sentence } from '../text.js';

/** @typedef {{ bucket: string, prefix: string, reach?: 'key' }} Scope */
/** @typedef {'undelete' | 'revert' | 'delete' | 'keep' | 'forgotten'} Action */
/** @typedef {{ code: string, message: string }} Obstacle */
/** @typedef {{ key: string, key_hex?: string, first: string | null, last: string }} Candidate */
/** @typedef {{ first_ms: number, deleted: number, replaced: number }} Series */
/** @typedef {{ signal?: AbortSignal, report?: (text: string) => void }} Work */

/**
 * @typedef {{ from: 'history', start: import('./feed.js').Start, until?: string, only_deletes?: boolean,
 *   deletes_new?: boolean } | { from: 'versions', wanted: object | string, deletes_new?: boolean }} Goal
 */

/**
 * @typedef {object} Request
 * @property {Goal} goal
 * @property {string[]} [keys] If it is set, only these keys are restored.
 * @property {Candidate[]} [candidates] The keys that an earlier restore has reported for its undo.
 */

/**
 * @typedef {object} Planned
 * @property {string} key
 * @property {Action} action
 * @property {Obstacle | null} error
 * @property {{ size: number } | null} earlier
 * @property {number | null} current_size
 * @property {number} copied_bytes
 * @property {string} stage
 * @property {string} step
 */

/**
 * @typedef {object} Plan
 * @property {Planned[]} keys In the order of their steps. Those with an error come last.
 * @property {Planned[]} kept The new files that stay.
 * @property {string[]} leftOut The names that are not UTF-8.
 * @property {Obstacle} [refusal] Why nothing is changed.
 * @property {{ start: string, end: string }} findings
 * @property {string} state
 * @property {number} batch
 */

/** The most keys in a plan. */
const MOST_KEYS = 200_000;

/**
 * Returns the plan after a check of all its keys. Nothing is changed.
 * @type {(scope: Scope, request: Request, work: Work) => Promise<Plan>}
 */
export async function prepare(scope, request, work) {
  const { candidates, leftOut, page } = await scan(scope, request, work);
  /** @type {Planned[]} */
  const all = [];
  let { state } = page;
  /** @type {{ order: string[], refusal?: Obstacle }} */
  let decision = { order: [] };
  for (let at = 0; at < candidates.length; ) {
    work.report?.(`Checked ${number(at)} of ${count(candidates.length, 'file')}…`);
    const batch = candidates.slice(at, at + page.batch);
    const keys = batch.map(it => [it.first, it.last]);
    const checked = await ask(scope.bucket, 'restore-check', { state, keys }, work.signal);
    ({ state, decision } = checked);
    for (const [nth, planned] of checked.keys.entries()) if (planned) all.push({ ...planned, key: batch[nth].key });
    at += checked.keys.length;
  }

  const { order } = decision;
  const keys = all.filter(it => it.action !== 'keep');
  for (const key of keys) if (order.length && !order.includes(key.stage)) key.error ??= decision.refusal ?? null;
  keys.sort((a, b) => Number(!b.error) - Number(!a.error) || order.indexOf(a.stage) - order.indexOf(b.stage));
  const kept = all.filter(it => it.action === 'keep');
  const refusal = order.length ? undefined : decision.refusal;
  return { keys, kept, leftOut, refusal, findings: page.findings, state, batch: page.batch };
}

/**
 * Returns the series of deletes and overwrites in the versions of a folder, the newest first.
 * @type {(scope: Scope, onlyDeleted: boolean, work: Work) => Promise<Series[]>}
 */
export async function findSeries(scope, onlyDeleted, work) {
  const wanted = { series: { only_deleted: onlyDeleted } };
  return (await scan(scope, { goal: { from: 'versions', wanted } }, work)).page.findings.series;
}

/** @param {Plan} plan */
export const allowed = plan => plan.keys.filter(it => !it.error);

/** @param {Plan} plan Returns the first few reasons why keys cannot be restored. */
export const reasonsOf = plan =>
  [...new Set(plan.keys.flatMap(it => (it.error ? sentence(it.error.message) : [])))].slice(0, 3).join(' ');

/** @type {(scope: Scope, request: Request, work: Work) => Promise<{ candidates: Candidate[], leftOut: string[], page: any }>} */
async function scan({ bucket, prefix, reach }, { goal, keys, candidates = [] }, { signal, report }) {
  const chosen = keys && new Set(keys);
  /** @param {Candidate} it */
  const idOf = it => `${it.key_hex ?? ''}/${it.key}`;
  const found = new Map(candidates.map(it => [idOf(it), it]));
  const leftOut = [];
  let read = 0;
  /** @type {object} */
  let request = { begin: { scope: { prefix, reach }, goal } };
  for (;;) {
    const page = await ask(bucket, 'restore-scan', request, signal);
    for (const candidate of page.candidates) {
      const first = found.get(idOf(candidate))?.first ?? candidate.first;
      if (first && (!chosen || chosen.has(candidate.key))) found.set(idOf(candidate), { ...candidate, first });
    }
    leftOut.push(...page.left_out);
    if (found.size + leftOut.length > MOST_KEYS) {
      throw new Error(
        `More than ${number(MOST_KEYS)} files have changed. Restore single folders, or use \`kvfs restore\`.`,
      );
    }
    if (!page.more) return { candidates: [...found.values()], leftOut, page };
    read += page.read;
    report?.(`Read ${count(read, goal.from === 'history' ? 'change' : 'version')}…`);
    request = { continue: { state: page.state } };
  }
}

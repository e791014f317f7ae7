// Has the server apply the plan of a restore, batch by batch, and offers its undo.
import { plan as ask } from '../api.js';
import { enqueue, Job, recall } from '../queue.js';
import { count, number, sentence } from '../text.js';
import { allowed, prepare } from './plan.js';

/** @typedef {import('./plan.js').Plan} Plan */
/** @typedef {import('./plan.js').Request} Request */
/** @typedef {import('./plan.js').Scope} Scope */

/** @type {(title: string, scope: Scope, request: Request) => void} */
export const enqueueRestore = (title, scope, request) =>
  enqueue(title, async job => {
    job.result = `Nothing was changed in ${nameOf(scope)}.`;
    await carryOut(job, scope, await prepare(scope, request, { signal: job.signal }));
  });

/**
 * Gives a job an "Undo" that runs this restore. It survives a reload of the page.
 * @type {(job: Job, title: string, scope: Scope, request: Request) => void}
 */
export function offerUndo(job, title, { bucket, prefix, reach }, request) {
  job.offers.Undo = offerOf({ title, scope: { bucket, prefix, reach }, request });
}

/**
 * Applies a checked plan, and offers its undo, also after an interruption. Returns the number of changed files.
 * @type {(job: Job, scope: Scope, plan: Plan) => Promise<number>}
 */
export async function carryOut(job, scope, plan) {
  const steps = allowed(plan);
  job.total = steps.length;
  job.result = `Nothing was changed in ${nameOf(scope)}.`;
  for (const { key, error } of plan.keys) if (error) job.fail(key, sentence(error.message));
  for (const key of plan.leftOut) job.fail(key, 'Its name is not UTF-8.');
  if (plan.refusal) throw new Error(sentence(plan.refusal.message));

  /** @type {string[]} */
  const keys = [];
  /** @type {import('./plan.js').Candidate[]} */
  const candidates = [];
  let { state } = plan;
  let deleted = 0;
  let note = '';
  while (job.done < steps.length) {
    job.signal.throwIfAborted();
    const batch = steps.slice(job.done, job.done + plan.batch);
    // The request is not aborted, because its effect would be unknown.
    const applied = await ask(scope.bucket, 'restore-apply', { state, steps: batch.map(it => it.step) }, null).catch(
      error => {
        const isRefused = error.status >= 400 && error.status < 500;
        if (keys.length || !isRefused) job.result = `The restore of ${nameOf(scope)} is incomplete.`;
        throw error;
      },
    );
    state = applied.state;
    for (const [nth, { error, gaps = [], undo }] of applied.outcomes.entries()) {
      const { key, action } = batch[nth];
      if (error) job.fail(key, sentence(error.message));
      else keys.push(key);
      if (undo) candidates.push(undo);
      if (!error && action === 'delete') deleted += 1;
      for (const gap of gaps) {
        if (gap.is_common) note = ' Files whose ACL you may not read come back private.';
        else job.fail(key, `It is restored, but ${gap.message}${gap.message.endsWith('.') ? '' : '.'}`);
      }
    }
    job.advance(applied.outcomes.length);
    if (keys.length === 0) continue;

    const deletes = deleted ? `, and deleted ${number(deleted)},` : '';
    job.result = `Restored ${count(keys.length - deleted, 'file')}${deletes} in ${nameOf(scope)}.${note}`;
    const goal = applied.undo;
    if (goal.from === 'history') offerUndo(job, 'Undo the restore', scope, { goal, keys });
    else if (candidates.length) offerUndo(job, 'Undo the restore', scope, { goal, candidates });
  }
  return keys.length;
}

/**
 * Makes a copy of one version the current one, unless a client has changed the file since `latest` was read.
 * @type {(bucket: string, source: import('./listing.js').Entry, latest: import('./listing.js').Entry) => Promise<void>}
 */
export async function restoreVersion(bucket, { key, version }, latest) {
  /** @type {Scope} */
  const scope = { bucket, prefix: key, reach: 'key' };
  const wanted = { version: { id: version, latest: latest.version } };
  const plan = await prepare(scope, { goal: { from: 'versions', wanted } }, {});
  if (plan.keys.length === 0) throw new Error('A client has changed the file, and this is not an old version of it.');

  // The dialog waits for the result, so the work must not wait for other tasks. The queue only gets its undo.
  const job = new Job(`Restore ${nameOf(scope)}`, async () => {});
  if ((await carryOut(job, scope, plan)) === 0) throw new Error(job.failures[0].message);
  const { result, offers, failed, failures } = job;
  enqueue(job.title, async shown => Object.assign(shown, { result, offers, failed, failures }));
}

/** @param {Scope} scope */
export const nameOf = ({ bucket, prefix }) => `${bucket}/${prefix}`;

/** @param {{ title: string, scope: Scope, request: Request }} saved */
const offerOf = saved => Object.assign(() => enqueueRestore(saved.title, saved.scope, saved.request), { saved });

recall(offerOf);
